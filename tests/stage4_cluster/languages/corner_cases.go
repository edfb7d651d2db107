// Checks the corner cases of the Go file against the servers in its arguments.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"shop/quintet"
)

func require(holds bool, err error) {
	if !holds {
		panic(fmt.Sprint("unexpected result; the error is ", err))
	}
}

func main() {
	ctx := context.Background()
	_, err := quintet.New("localhost")
	require(err != nil, err)
	_, err = quintet.New("http://localhost:8180/#/config")
	require(err != nil, err)
	client, _ := quintet.New(os.Args[1:]...)

	nameless, _ := quintet.New(os.Args[1:]...)
	nameless.Token = "secret"
	_, _, err = nameless.List(ctx, "")
	require(quintet.Status(err) == 401, err)
	err = nameless.Watch(ctx, "", 0, nil)
	require(quintet.Status(err) == 401, err)
	err = nameless.WithLock(ctx, "lock", 5*time.Second, nil)
	require(quintet.Status(err) == 401, err)

	path := "a/../50%25 +&?#é"
	content := make([]byte, 256)
	for i := range content {
		content[i] = byte(i)
	}
	_, err = client.Transaction(ctx, quintet.Check(path, 0), quintet.Write(path, content))
	require(err == nil, err)
	_, err = client.Transaction(ctx, quintet.Check(path, 0), quintet.Write(path, nil))
	require(quintet.Status(err) == 412, err)
	files, version, err := client.List(ctx, "a/")
	require(len(files) == 1, err)
	stored, _, err := client.Read(ctx, files[0].Path)
	require(bytes.Equal(stored, content), err)
	err = client.Watch(ctx, "", version+1, nil)
	require(quintet.Status(err) == 410, err)

	for _, slip := range []quintet.Step{
		{"do": "write", "path": "slip", "text": []byte("bytes")},
		{"do": "write", "path": "slip", "text": "\xff"},
		{"do": "write", "path": "slip", "text": "", "expires_in": time.Minute},
	} {
		_, err = client.Transaction(ctx, slip)
		require(err != nil, err)
	}
	_, err = client.Transaction(ctx, quintet.Step{"do": "write", "path": path, "base64": content})
	require(err == nil, err)

	err = client.WithLock(ctx, "lock", 10, nil)
	require(err != nil, err)
	err = client.WithLock(ctx, "a lock", 5*time.Second, func(held context.Context, lock *quintet.Lock) error {
		impatient, cancel := context.WithTimeout(ctx, 6*time.Second) // Only renewals keep the lock this long.
		defer cancel()
		err := client.WithLock(impatient, lock.Path, time.Second, nil)
		require(errors.Is(err, context.DeadlineExceeded), err)
		_, err = lock.Transaction(held, quintet.Step{"do": "delete", "path": lock.Path})
		require(err == nil || held.Err() != nil, err)
		<-held.Done()
		_, err = lock.Transaction(ctx, quintet.Write("stale", nil))
		require(errors.Is(err, quintet.ErrLockLost), err)
		return held.Err()
	})
	require(errors.Is(err, quintet.ErrLockLost), err)
}
