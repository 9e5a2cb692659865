package phasetwo

import "context"

type parkKey struct{}

// WithPark returns the context of a request for which Park calls park.
func WithPark(ctx context.Context, park func()) context.Context {
	return context.WithValue(ctx, parkKey{}, park)
}

// Park says that the request only waits from here on, in a bounded queue and without a connection of its own. It then
// counts towards no limit of the client.
func Park(ctx context.Context) {
	if park, ok := ctx.Value(parkKey{}).(func()); ok {
		park()
	}
}
