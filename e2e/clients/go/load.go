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
			MasterName:    "mymaster",
			SentinelAddrs: nodes,
			ReadTimeout:   300 * time.Millisecond,
			DialTimeout:   1500 * time.Millisecond,
			MaxRetries:    -1,
		}).WithTimeout(3 * time.Second)
	}
	return redis.NewClusterClient(&redis.ClusterOptions{
		Addrs:                      nodes,
		RouteRandomly:              os.Getenv("READ") == "replicas",
		ReadTimeout:                3 * time.Second,
		DialTimeout:                500 * time.Millisecond,
		DialerRetries:              1,
		ClusterStateReloadInterval: time.Second,
	})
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
	ctx := context.Background()
	for {
		select {
		case <-ended:
			return
		case <-time.After(pause):
		}
		key, said := fmt.Sprintf("load:%d", rand.Intn(10_000)), ""
		err := client.Set(ctx, key, "v", 0).Err()
		if err == nil {
			err = client.Get(ctx, key).Err()
		}
		if err != nil {
			said = err.Error()
		}
		fmt.Println(time.Now().UnixMilli(), said)
	}
}
