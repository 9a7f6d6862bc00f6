// go-redis, for a lab. docs/reference/clients.md explains the settings.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()

	// A Cluster client. Each command needs a context with a deadline, as in store.
	cluster := redis.NewClusterClient(&redis.ClusterOptions{
		ClusterSlots:          slotsFrom("127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"),
		ContextTimeoutEnabled: true,
		DialTimeout:           500 * time.Millisecond,
		DialerRetries:         1,
	})
	defer cluster.Close()
	go func() {
		for range time.Tick(500 * time.Millisecond) {
			cluster.ReloadState(ctx)
		}
	}()
	log.Println(store(ctx, cluster, "order", "paid"))

	// A Sentinel client for the single-Redis port.
	single := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:    "mymaster",
		SentinelAddrs: []string{"127.0.0.1:6101", "127.0.0.1:6102", "127.0.0.1:6103"},
		DB:            3,
		ReadTimeout:   300 * time.Millisecond, // for Sentinel; commands get the timeout below
		DialTimeout:   1500 * time.Millisecond,
		MaxRetries:    -1,

		Password:         os.Getenv("REDIS_PASSWORD"),
		SentinelPassword: os.Getenv("REDIS_PASSWORD"),
	}).WithTimeout(3 * time.Second)
	defer single.Close()
	_, err := single.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
		pipe.Set(ctx, "a", 1, 0)
		pipe.Incr(ctx, "b")
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	// A standalone client, without retries.
	plain := redis.NewClient(&redis.Options{Addr: "127.0.0.1:6101", ReadTimeout: 3 * time.Second, MaxRetries: -1})
	defer plain.Close()
	if _, err := plain.Get(ctx, "missing").Result(); !errors.Is(err, redis.Nil) {
		log.Fatal("an absent key is the error redis.Nil: ", err)
	}
}

// slotsFrom loads the slot map from the first node that answers within half a second.
func slotsFrom(addresses ...string) func(context.Context) ([]redis.ClusterSlot, error) {
	var nodes []*redis.Client
	for _, address := range addresses {
		nodes = append(nodes, redis.NewClient(&redis.Options{Addr: address, ContextTimeoutEnabled: true}))
	}
	return func(ctx context.Context) (slots []redis.ClusterSlot, err error) {
		for _, node := range nodes {
			quick, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
			slots, err = node.ClusterSlots(quick).Result()
			cancel()
			if err == nil {
				break
			}
		}
		return slots, err
	}
}

// store reports whether the value was stored: "yes", "no", or "unknown".
func store(ctx context.Context, client redis.Cmdable, key, value string) string {
	// Above the node's request timeout (2 s).
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	err := client.Set(ctx, key, value, 0).Err()
	if err == nil {
		return "yes"
	}
	// A server error is a redis.Error, and its first word is the code.
	var reply redis.Error
	if errors.As(err, &reply) {
		switch code, _, _ := strings.Cut(reply.Error(), " "); code {
		case "QUORUM", "BUSY", "LOADING":
			return "no"
		}
	}
	return "unknown"
}
