// Package claim lets the coordinator choose the one delivery of a request that runs in a global transaction.
//
// It uses the clients that the process has open, because a transport such as client/dubbomq is created by its
// framework, which cannot pass one.
package claim

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
)

// Request identifies a request to a service within a global transaction.
type Request struct{ XID, Service, ID string }

// Func asks a coordinator whether delivery is the first one of r. Asking again gives the same answer.
type Func func(ctx context.Context, r Request, delivery string) (first bool, err error)

// ErrDecided means that the transaction takes no more claims.
var ErrDecided = errors.New("it is too late for a claim")

var clients sync.Map // set of *Func

// Serve offers a client's coordinator to First until ctx ends.
func Serve(ctx context.Context, f Func) {
	clients.Store(&f, nil)
	context.AfterFunc(ctx, func() { clients.Delete(&f) })
}

// First reports whether no process has claimed r before. A claim lasts until the transaction is decided, and after
// that First fails. With an error, the request must not run.
func First(ctx context.Context, r Request) (bool, error) {
	return FirstAs(ctx, r, rand.Text())
}

// FirstAs is First for a delivery with a given name.
func FirstAs(ctx context.Context, r Request, delivery string) (bool, error) {
	type answer struct {
		first bool
		err   error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers, done := make(chan answer), make(chan struct{})
	defer close(done)
	asked := 0
	for f := range clients.Range { // they may belong to different clusters, of which only one knows the XID
		asked++
		go func() {
			first, err := (*f.(*Func))(ctx, r, delivery)
			select {
			case answers <- answer{first, err}:
			case <-done:
			}
		}()
	}
	if asked == 0 {
		return false, errors.New("the process has no connection to the coordinator: call client.Open before it serves")
	}
	var err error
	for range asked {
		a := <-answers
		if a.err == nil {
			return a.first, nil
		}
		err = errors.Join(err, a.err)
	}
	return false, err
}
