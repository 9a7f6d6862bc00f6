// Asynq for jobs.py, which says what the arguments mean.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"

	"github.com/hibiken/asynq"
)

func main() {
	role, port, path := os.Args[1], os.Args[2], os.Args[3]
	redis := asynq.RedisClientOpt{Addr: "127.0.0.1:" + port, DB: 5}
	if role == "work" {
		noted, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
		if err != nil {
			log.Fatal(err)
		}
		note := func(_ context.Context, task *asynq.Task) error {
			_, err := fmt.Fprintf(noted, "%s\n", task.Payload())
			return err
		}
		log.Fatal(asynq.NewServer(redis, asynq.Config{}).Run(asynq.HandlerFunc(note)))
	}
	client := asynq.NewClient(redis)
	for numbers := bufio.NewScanner(os.Stdin); numbers.Scan(); {
		if _, err := client.Enqueue(asynq.NewTask("note", numbers.Bytes())); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println("pushed")
		}
	}
}
