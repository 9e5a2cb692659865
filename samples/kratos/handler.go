package main

import (
	"context"
	"net/http"

	khttp "github.com/go-kratos/kratos/v2/transport/http"
)

// handler adapts serve to a Kratos HTTP handler. It replaces the code that protoc-gen-go-http would generate, so that
// the sample needs no generator.
func handler[T any](serve func(context.Context, *T) error) khttp.HandlerFunc {
	return func(c khttp.Context) error {
		in := new(T)
		if err := c.Bind(in); err != nil {
			return err
		}
		chain := c.Middleware(func(ctx context.Context, _ any) (any, error) { return nil, serve(ctx, in) })
		if _, err := chain(c, in); err != nil {
			return err
		}
		return c.Result(http.StatusOK, struct{}{})
	}
}
