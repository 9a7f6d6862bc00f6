// This file connects your nodes to the judge, by the protocol of stage-protocol.md.
// You define the types Message, Timer and Record.

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"runtime"
	"time"
)

// One call with more effects is taken for an endless loop.
const effectsMax = 49_000

type (
	// NodeID numbers the nodes from 1.
	NodeID int
	// RequestID identifies a request in the whole cluster. It is never 0.
	RequestID int
	// Value is opaque. The empty string stands for no value.
	Value string
	// VersionVector has a counter for each node.
	VersionVector map[NodeID]uint64
)

// Request has the type "get", "get_local", "put" or "cas".
type Request struct {
	Type     string        `json:"type"`
	Key      string        `json:"key"`
	Value    Value         `json:"value,omitempty"`
	Expected Value         `json:"expected,omitempty"`
	Context  VersionVector `json:"context,omitempty"`
}

// Response has the type "value", "siblings", "written", "mismatch" or "failed".
type Response struct {
	Type    string        `json:"type"`
	Value   Value         `json:"value,omitempty"`
	Values  []Value       `json:"values,omitempty"`
	Context VersionVector `json:"context,omitempty"`
}

// Node is one process of a database. It must be deterministic: start no goroutines, and sort the
// keys of a map before a loop whose order matters.
type Node interface {
	OnRequest(ctx *Context, id RequestID, request Request)
	OnMessage(ctx *Context, from NodeID, message Message)
	OnTimer(ctx *Context, timer Timer)
}

// Context is a node's network, disk and clock. Effects happen in the order of the calls.
type Context struct {
	// ID is this node.
	ID NodeID
	// Members are all nodes in ascending order, including this one and those that are down.
	Members []NodeID
	// Now is this node's wall clock.
	Now time.Duration

	seed    uint32
	effects []any
}

type object = map[string]any

// Peers returns the members without this node.
func (ctx *Context) Peers() []NodeID {
	var peers []NodeID
	for _, member := range ctx.Members {
		if member != ctx.ID {
			peers = append(peers, member)
		}
	}
	return peers
}

// Send sends a message.
func (ctx *Context) Send(to NodeID, message Message) {
	ctx.add(object{"send": object{"to": to, "message": message}})
}

// Reply answers a client. Any node may answer, and the first answer counts.
func (ctx *Context) Reply(id RequestID, response Response) {
	ctx.add(object{"reply": object{"id": id, "response": response}})
}

// SetTimer calls OnTimer once. Only a crash cancels a timer.
func (ctx *Context) SetTimer(delay time.Duration, timer Timer) {
	ctx.add(object{"set_timer": object{"delay": delay.Seconds() * 1000, "timer": timer}})
}

// Append appends a record to the log. Until a sync has ended, a crash loses it.
func (ctx *Context) Append(record Record) {
	ctx.add(object{"append": record})
}

// Sync makes the log durable. What the node sends after this call leaves only then.
func (ctx *Context) Sync() {
	ctx.add("sync")
}

// Note adds a line to the trace of a failing run.
func (ctx *Context) Note(format string, arguments ...any) {
	ctx.add(object{"note": fmt.Sprintf(format, arguments...)})
}

// ReportAlive tells the judge in stage 9 which nodes this one believes to be alive.
func (ctx *Context) ReportAlive(nodes []NodeID) {
	ctx.add(object{"report_alive": append([]NodeID{}, nodes...)})
}

// ReportLeader tells the judge in stages 10 and 11 that this node has won a term, or has learned who has.
func (ctx *Context) ReportLeader(term int, leader NodeID) {
	ctx.add(object{"report_leader": object{"term": term, "leader": leader}})
}

// ReportApplied tells the judge in stage 11 that this node applies an entry. The ID is that of its request, or 0.
func (ctx *Context) ReportApplied(index int, id RequestID) {
	report := object{"index": index}
	if id != 0 {
		report["id"] = id
	}
	ctx.add(object{"report_applied": report})
}

// Random returns a number below the bound, which follows from the run's seed.
func (ctx *Context) Random(bound int) int {
	ctx.seed += 0x9e3779b9
	return int(float64(mix(ctx.seed)) / (1 << 32) * float64(bound))
}

// Hash returns a hash that is equal on all nodes and in all runs.
func (*Context) Hash(text string) uint32 {
	bits := uint32(0x811c9dc5)
	for _, letter := range text {
		bits = (bits ^ uint32(letter)) * 0x01000193
	}
	return mix(bits)
}

// mix is the finalizer of MurmurHash3.
func mix(bits uint32) uint32 {
	bits = (bits ^ bits>>16) * 0x85ebca6b
	bits = (bits ^ bits>>13) * 0xc2b2ae35
	return bits ^ bits>>16
}

// add encodes an effect at once, so that later changes of a message do not travel with it.
func (ctx *Context) add(effect any) {
	if len(ctx.effects) >= effectsMax {
		panic(fmt.Sprintf("one call has %d effects, which looks like an endless loop", effectsMax))
	}
	encoded, err := json.Marshal(effect)
	if err != nil {
		panic(err)
	}
	ctx.effects = append(ctx.effects, json.RawMessage(encoded))
}

type judgeEvent struct {
	Event   string
	Node    NodeID
	Members []NodeID
	Now     float64
	Seed    uint32
	Log     []Record
	ID      RequestID
	Request Request
	From    NodeID
	Message Message
	Timer   Timer
}

// Serve runs all nodes of the cluster, until the judge ends.
func Serve(start func(ctx *Context, log []Record) Node) {
	events := json.NewDecoder(os.Stdin)
	answers := json.NewEncoder(os.Stdout)
	// Standard output belongs to the protocol.
	os.Stdout = os.Stderr
	nodes := map[NodeID]Node{}
	ctx := &Context{}
	handle := func(event *judgeEvent) {
		defer ctx.reportPanic()
		switch event.Event {
		case "start":
			nodes[event.Node] = start(ctx, event.Log)
		case "request":
			nodes[event.Node].OnRequest(ctx, event.ID, event.Request)
		case "message":
			nodes[event.Node].OnMessage(ctx, event.From, event.Message)
		case "timer":
			nodes[event.Node].OnTimer(ctx, event.Timer)
		}
	}
	for {
		var event judgeEvent
		if err := events.Decode(&event); err == io.EOF {
			return
		} else if err != nil {
			fmt.Fprintln(os.Stderr, "cannot decode an event:", err)
			os.Exit(1)
		}
		now := time.Duration(math.Round(event.Now*1000)) * time.Microsecond
		*ctx = Context{ID: event.Node, Members: event.Members, Now: now, seed: event.Seed, effects: []any{}}
		handle(&event)
		if answers.Encode(ctx.effects) != nil {
			return
		}
	}
}

// reportPanic turns a panic into an error, with the innermost line of the student's own files.
func (ctx *Context) reportPanic() {
	cause := recover()
	if cause == nil {
		return
	}
	text := fmt.Sprint("panic: ", cause)
	_, library, _, _ := runtime.Caller(0)
	for depth := 1; ; depth++ {
		_, file, line, found := runtime.Caller(depth)
		if !found {
			break
		}
		if file != library && path.Dir(file) == path.Dir(library) {
			text += fmt.Sprintf(" (at %s:%d)", path.Base(file), line)
			break
		}
	}
	ctx.effects = append(ctx.effects, object{"error": text})
}
