package phasetwo

import "context"

type parkKey struct{}

// Parker is a request that can stop counting towards the client's limits.
type Parker interface{ Park() }

// WithParker returns the context of a request for which Park calls p.
func WithParker(ctx context.Context, p Parker) context.Context {
	return context.WithValue(ctx, parkKey{}, p)
}

// Park says that the request only waits from here on, in a bounded queue and without a connection of its own. It then
// counts towards no limit of the client.
func Park(ctx context.Context) {
	if p, ok := ctx.Value(parkKey{}).(Parker); ok {
		p.Park()
	}
}
