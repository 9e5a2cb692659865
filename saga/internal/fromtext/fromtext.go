// Package fromtext remembers which values of a state machine arrived as text. Examples are the body 0 of a text/plain
// response, and a 64-bit integer in protobuf's JSON form. A machine may compare that body with either 0 or '0', and
// both comparisons must be true.
//
// Within the engine, a value that arrived as text is a [Scalar]. Applications and stores never see a Scalar. [Split]
// gives them the plain value and, separately, its text view: the same tree with the original string in place of each
// Scalar. For example, the plain value {"id": 7} may have the view {"id": "7"}. [Join] combines the two again.
package fromtext

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/exactjson"
)

// Scalar is a number, boolean or string with the JSON text from which it was read.
type Scalar struct {
	Value any
	Text  string
}

// Join combines a plain value with its text view. It returns plain with a Scalar at each position where view has a
// string that parses to the plain value. Parts of view that do not match plain are ignored.
func Join[T any](plain T, view any) T {
	joined, _ := join(plain, view).(T)
	return joined
}

// join implements Join. It copies the maps and lists that it descends into, so plain is not modified.
func join(plain, view any) any {
	switch v := plain.(type) {
	case nil:
	case map[string]any:
		if views, _ := view.(map[string]any); len(views) > 0 {
			v = maps.Clone(v)
			for key, item := range v {
				v[key] = join(item, views[key])
			}
			return v
		}
	case []any:
		if views, _ := view.([]any); len(views) == len(v) {
			v = slices.Clone(v)
			for i, item := range v {
				v[i] = join(item, views[i])
			}
			return v
		}
	default:
		text, ok := view.(string)
		if !ok || plain == view { // The value did not arrive as text, or it is that text itself.
			return plain
		}
		var parsed any
		if exactjson.Unmarshal([]byte(text), &parsed) == nil && parsed == plain {
			return Scalar{Value: plain, Text: strings.TrimSpace(text)}
		}
	}
	return plain
}

// Split is the reverse of Join. If v holds no Scalar, it returns v itself and a nil view.
func Split[T any](v T) (plain T, view any) {
	if !holdsScalar(v) {
		return v, nil
	}
	plain = replaceScalars(v, func(s Scalar) any { return s.Value }).(T)
	view = replaceScalars(v, func(s Scalar) any { return s.Text })
	return plain, view
}

// Plain returns v with the value in place of each Scalar.
func Plain[T any](v T) T {
	plain, _ := Split(v)
	return plain
}

func holdsScalar(v any) bool {
	switch v := v.(type) {
	case Scalar:
		return true
	case []any:
		return slices.ContainsFunc(v, holdsScalar)
	case map[string]any:
		for _, item := range v {
			if holdsScalar(item) {
				return true
			}
		}
	}
	return false
}

// replaceScalars returns a copy of v in which each Scalar is replaced by the result of replacement.
func replaceScalars(v any, replacement func(Scalar) any) any {
	switch v := v.(type) {
	case Scalar:
		return replacement(v)
	case []any:
		v = slices.Clone(v)
		for i, item := range v {
			v[i] = replaceScalars(item, replacement)
		}
		return v
	case map[string]any:
		v = maps.Clone(v)
		for key, item := range v {
			v[key] = replaceScalars(item, replacement)
		}
		return v
	}
	return v
}

// Call passes text views between the engine and an invoker. It travels in the context, so that it passes through any
// wrapper that the application has put around the invoker.
type Call struct {
	// Input is the text view of the request's Input.
	Input any
	// SetResult gives the text view of the result to the engine.
	SetResult func(view any)
}

type callKey struct{}

// NewContext returns a context that carries c.
func NewContext(ctx context.Context, c Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// FromContext returns the Call that a context carries. If there is none, it returns a Call whose SetResult does
// nothing.
func FromContext(ctx context.Context) Call {
	if c, ok := ctx.Value(callKey{}).(Call); ok {
		return c
	}
	return Call{SetResult: func(any) {}}
}
