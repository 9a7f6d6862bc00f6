// go-redis: see ../failover.py and ../outage.py.
package main

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func connect(nodes []string) redis.Cmdable {
	if os.Getenv("MODE") == "Sentinel" {
		return redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName:    os.Getenv("MASTER"),
			SentinelAddrs: nodes,
			ReadTimeout:   300 * time.Millisecond,
			DialTimeout:   1500 * time.Millisecond,
			MaxRetries:    -1,
		}).WithTimeout(3 * time.Second)
	}
	cluster := redis.NewClusterClient(&redis.ClusterOptions{
		ClusterSlots:          slotsFrom(nodes),
		RouteRandomly:         os.Getenv("READ") == "replicas",
		ContextTimeoutEnabled: true,
		DialTimeout:           500 * time.Millisecond,
		DialerRetries:         1,
	})
	go func() {
		for range time.Tick(500 * time.Millisecond) {
			cluster.ReloadState(context.Background())
		}
	}()
	return cluster
}

// slotsFrom loads the slot map from the first node that answers within half a second.
func slotsFrom(addresses []string) func(context.Context) ([]redis.ClusterSlot, error) {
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

func main() {
	client := connect(strings.Split(os.Getenv("NODES"), ","))
	pause, err := time.ParseDuration(os.Getenv("PAUSE_MS") + "ms")
	if err != nil {
		pause = 2 * time.Millisecond
	}
	ended := make(chan bool)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		close(ended)
	}()
	for {
		select {
		case <-ended:
			return
		case <-time.After(pause):
		}
		key, said := fmt.Sprintf("load:%d", rand.Intn(10_000)), ""
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		err := client.Set(ctx, key, "v", 0).Err()
		if err == nil {
			err = client.Get(ctx, key).Err()
		}
		cancel()
		if err != nil {
			said = err.Error()
		}
		fmt.Println(time.Now().UnixMilli(), said)
	}
}
