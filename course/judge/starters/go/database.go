// My database. So far it keeps its data in memory, and talks to no other node.
package main

// Message is what nodes send to each other. Only exported fields travel. Mark them `omitempty`,
// so that a message pays only for those that it uses.
type Message struct {
	Type string `json:"type"`
}

// Timer is what a node reminds itself of.
type Timer struct {
	Type string `json:"type"`
}

// Record is what a node writes to its disk.
type Record struct{}

// Database is the state of one node.
type Database struct {
	values map[string]Value
}

// Start builds a node, also after a crash. The log has its synced records, oldest first.
func Start(ctx *Context, log []Record) Node {
	db := &Database{values: map[string]Value{}}
	return db
}

func (db *Database) OnRequest(ctx *Context, id RequestID, request Request) {
	switch request.Type {
	case "get":
		ctx.Reply(id, Response{Type: "value", Value: db.values[request.Key]})
	case "put":
		db.values[request.Key] = request.Value
		ctx.Reply(id, Response{Type: "written"})
	default:
		ctx.Reply(id, Response{Type: "failed"})
	}
}

func (db *Database) OnMessage(ctx *Context, from NodeID, message Message) {}

func (db *Database) OnTimer(ctx *Context, timer Timer) {}

func main() {
	Serve(Start)
}
