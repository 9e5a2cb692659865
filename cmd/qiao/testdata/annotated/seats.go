package main

import (
	"context"
	"fmt"
)

// Seats is an action without a fence.
type Seats interface {
	//qiao:tcc name=seat confirm=Book cancel=Release
	Hold(ctx context.Context, seat string) error
	Book(ctx context.Context, seat string) error
	Release(ctx context.Context, seat string) error
}

type seats struct{}

func (seats) Hold(_ context.Context, seat string) error {
	_, err := fmt.Println("hold", seat)
	return err
}

func (seats) Book(_ context.Context, seat string) error {
	_, err := fmt.Println("book", seat)
	return err
}

func (seats) Release(_ context.Context, seat string) error {
	_, err := fmt.Println("release", seat)
	return err
}
