// Uses the client that OpenAPI Generator writes for Go.
package main

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"os"

	quintet "github.com/GIT_USER_ID/GIT_REPO_ID"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func result[T any](value T, _ *http.Response, err error) T { return must(value, err) }

func status[T any](_ T, response *http.Response, _ error) int { return response.StatusCode }

func assert(holds bool) {
	if !holds {
		panic("assertion failed")
	}
}

func main() {
	ctx := context.Background()
	configuration := quintet.NewConfiguration()
	configuration.Servers = quintet.ServerConfigurations{{URL: os.Getenv("URL")}}
	api := quintet.NewAPIClient(configuration).DefaultAPI

	content := make([]byte, 256)
	for at := range content {
		content[at] = byte(at)
	}
	assert(os.WriteFile("content", content, 0o600) == nil)
	must(api.WriteFile(ctx, "shop/bytes").Body(must(os.Open("content"))).Execute())
	read := result(api.ReadFile(ctx, "shop/bytes").Execute())
	assert(bytes.Equal(must(io.ReadAll(read)), content))

	acquire := api.AcquireLock(ctx, "shop/lock").ExpiresIn(600)
	token := result(acquire.Execute()).Token
	assert(status(acquire.Execute()) == 409)
	must(api.RenewLock(ctx, "shop/lock").Token(token).ExpiresIn(600).Execute())
	payment := api.RunTransaction(ctx).Transaction(quintet.Transaction{Steps: []quintet.Step{
		{Do: "check", Path: "shop/lock", Version: &token},
		{Do: "create", Path: "shop/paid", Text: quintet.PtrString("30"), ExpiresIn: quintet.PtrInt64(600)},
		{Do: "incr", Path: "shop/fee", By: quintet.PtrInt64(0)},
		{Do: "incr", Path: "shop/sum", By: quintet.PtrInt64(1 << 40)},
	}})
	assert(result(payment.Execute()).Version > token)
	assert(status(payment.Execute()) == 412)
	must(api.ReleaseLock(ctx, "shop/lock").Token(token).Execute())
	assert(len(result(api.ListFiles(ctx).Prefix("shop/").Execute()).Files) == 4)
	assert(result(api.ListVersions(ctx, "shop/bytes").Execute()).Versions[0].GetLatest())
}
