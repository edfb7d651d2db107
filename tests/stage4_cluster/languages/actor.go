// The same actions as actor.py, through the Go file.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"shop/quintet"
)

const longLease = 600 * time.Second

var (
	background = context.Background()
	path       = os.Args[2]
	client     *quintet.Client
	result     = "done"
)

func recordTurn(_ context.Context, lock *quintet.Lock) error {
	_, err := lock.Transaction(background, quintet.Step{"do": "append", "path": "turns/" + path, "text": "go "})
	return err
}

func awaitEndOfInput() {
	_, _ = io.ReadAll(os.Stdin)
}

func holdUntilEndOfInput(ctx context.Context, lock *quintet.Lock) error {
	fmt.Println("holding")
	awaitEndOfInput()
	return recordTurn(ctx, lock)
}

// together runs tasks concurrently, and returns the first error.
func together(count int, task func(number int) error) error {
	outcomes := make(chan error, count)
	for number := 0; number < count; number++ {
		go func(number int) { outcomes <- task(number) }(number)
	}
	for ; count > 0; count-- {
		if err := <-outcomes; err != nil {
			return err
		}
	}
	return nil
}

var actions = map[string]func(context.Context) error{
	"read": func(ctx context.Context) error {
		content, _, err := client.Read(ctx, path)
		result = string(content)
		return err
	},
	"burst": func(ctx context.Context) (err error) {
		for round := 0; round < 20 && err == nil; round++ {
			err = together(16, func(int) error {
				_, _, err := client.Read(ctx, path)
				return err
			})
		}
		return err
	},
	"watch": func(ctx context.Context) error {
		return client.Watch(ctx, path, 0, func(change quintet.Change) bool {
			fmt.Println(change.What)
			return true
		})
	},
	"lock": func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		go func() {
			awaitEndOfInput()
			cancel()
		}()
		return client.WithLock(ctx, path, longLease, recordTurn)
	},
	"overstay": func(ctx context.Context) error {
		return client.WithLock(ctx, path, longLease, holdUntilEndOfInput)
	},
	"hold": func(ctx context.Context) error {
		return client.WithLock(ctx, path, 15*time.Second, holdUntilEndOfInput)
	},
	"overwrite": func(ctx context.Context) error {
		return client.WithLock(ctx, path, longLease, func(ctx context.Context, lock *quintet.Lock) error {
			_, err := lock.Transaction(ctx, quintet.Write(path, []byte("data")))
			return err
		})
	},
	"update": func(ctx context.Context) error {
		return client.WithLock(ctx, path, longLease, func(ctx context.Context, _ *quintet.Lock) error {
			return client.Update(ctx, path, func([]byte) ([]byte, error) { return []byte("data"), nil })
		})
	},
	"misspell": func(ctx context.Context) error {
		_, err := client.Transaction(ctx, quintet.Step{"do": "write", "path": path, "text": "", "expires": 5})
		return err
	},
	"contend": func(ctx context.Context) error {
		var turns atomic.Int64
		work := func(context.Context, *quintet.Lock) error {
			time.Sleep(100 * time.Millisecond)
			turns.Add(1)
			return nil
		}
		err := together(30, func(number int) error {
			time.Sleep(time.Duration(number) * time.Second / 15)
			for ctx.Err() == nil {
				impatient, cancel := context.WithTimeout(background, 2*time.Second)
				err := client.WithLock(impatient, path, 10*time.Minute, work)
				cancel()
				if err != nil && err != context.DeadlineExceeded {
					return err
				}
			}
			return nil
		})
		result = fmt.Sprint(turns.Load())
		return err
	},
}

func main() {
	var err error
	if client, err = quintet.New(os.Args[4:]...); err != nil {
		panic(err)
	}
	ctx := background
	if seconds, _ := strconv.Atoi(os.Args[3]); seconds > 0 {
		limited, cancel := context.WithTimeout(ctx, time.Duration(seconds)*time.Second)
		defer cancel()
		ctx = limited
	}
	switch err := actions[os.Args[1]](ctx); {
	case err == nil:
		fmt.Println(result)
	case errors.Is(err, context.Canceled):
		fmt.Println("cancelled")
	case errors.Is(err, context.DeadlineExceeded):
		fmt.Println("timed out")
	case errors.Is(err, quintet.ErrLockLost):
		fmt.Println("lost")
	case quintet.Status(err) == 404:
		fmt.Println("missing")
	default:
		fmt.Println("error:", err)
	}
}
