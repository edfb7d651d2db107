// The same work as worker.py, through the Go file.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"shop/quintet"
)

var (
	ctx    = context.Background()
	name   = os.Args[1]
	client *quintet.Client
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func exists(path string) bool {
	_, _, err := client.Read(ctx, path)
	if quintet.Status(err) != 404 {
		must(err)
	}
	return err == nil
}

func plusOne(content []byte) []byte {
	number, _ := strconv.Atoi(string(content)) // A missing file counts as 0.
	return []byte(strconv.Itoa(number + 1))
}

// deposit ignores the lock's context, so that only the fence can stop a stale holder.
func deposit(_ context.Context, lock *quintet.Lock) error {
	balance, _, err := client.Read(ctx, "balance")
	must(err)
	if exists("freeze/" + name) {
		resumed := make(chan os.Signal, 1) // The signal may stop another thread first.
		signal.Notify(resumed, syscall.SIGCONT)
		must(syscall.Kill(os.Getpid(), syscall.SIGSTOP))
		<-resumed
	}
	record := quintet.Step{"do": "append", "path": "tokens", "text": fmt.Sprint(lock.Token, " ")}
	_, err = lock.Transaction(ctx, quintet.Write("balance", plusOne(balance)), record)
	if err == nil {
		fmt.Println("deposited", lock.Token)
	} else {
		fmt.Println("fenced", lock.Token)
	}
	return err
}

func main() {
	var err error
	client, err = quintet.New(os.Args[2:]...)
	must(err)
	client.Timeout = 2 * time.Minute
	watched := make(chan error)
	go func() {
		watched <- client.Watch(ctx, "", 0, func(change quintet.Change) bool {
			fmt.Println("saw", change.Version)
			return change.Path != "stop"
		})
	}()
	for round := 0; !exists("stop"); round++ {
		var counted []byte
		must(client.Update(ctx, "counter", func(old []byte) ([]byte, error) {
			counted = plusOne(old)
			return counted, nil
		}))
		fmt.Println("counted", string(counted))
		item := fmt.Sprint(name, ".", round)
		must(client.Update(ctx, "list", func(old []byte) ([]byte, error) { return append(old, item+" "...), nil }))
		fmt.Println("listed", item)
		if err := client.WithLock(ctx, "lock", 2*time.Second, deposit); !errors.Is(err, quintet.ErrLockLost) {
			must(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
	must(<-watched)
}
