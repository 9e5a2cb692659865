// Package phasetwo passes information between a client and a resource through the context of a phase-two request, the
// coordinator's request to commit or roll back a branch. The client passes its [Options] to the resource, and the
// resource reports back with [MarkMissing] and [Park].
package phasetwo

import (
	"context"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

// Options are the settings of the client that apply to the request.
type Options struct {
	// FloatNumbers is client.Config.FloatNumbers.
	FloatNumbers bool
}

// Unmarshal decodes a branch's argument.
func (o Options) Unmarshal(data []byte, into any) error {
	if o.FloatNumbers {
		return exactjson.UnmarshalFloats(data, into)
	}
	return exactjson.Unmarshal(data, into)
}

type optionsKey struct{}

// NewContext returns the context for handling a phase-two request.
func NewContext(ctx context.Context, o Options) context.Context {
	return context.WithValue(ctx, optionsKey{}, o)
}

// FromContext returns the options of the phase-two request that ctx belongs to. ok is false outside such a request.
func FromContext(ctx context.Context) (o Options, ok bool) {
	o, ok = ctx.Value(optionsKey{}).(Options)
	return o, ok
}
