package phasetwo

import "context"

type parkKey struct{}

// WithPark returns a context on which [Park] calls the function park.
func WithPark(ctx context.Context, park func()) context.Context {
	return context.WithValue(ctx, parkKey{}, park)
}

// Park notifies the client that, from here on, the phase-two request only waits in a bounded queue and holds no
// connection. The request then stops counting towards the client's concurrency limits.
func Park(ctx context.Context) {
	if park, ok := ctx.Value(parkKey{}).(func()); ok {
		park()
	}
}
