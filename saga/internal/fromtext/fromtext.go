// Package fromtext remembers which values of a state machine arrived as text, such as the body 0 of a text/plain
// response or a 64-bit integer in protobuf's JSON form. A machine may compare such a value with 0 or with '0'.
//
// Within the engine such a value is a Scalar. Applications and stores never see one: they get the plain value, and
// beside it travels its text view, the same tree with a string in place of each Scalar.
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

// Join returns plain with a Scalar wherever view has the text of the value. A view of something else changes nothing.
func Join[T any](plain T, view any) T {
	joined, _ := join(plain, view).(T)
	return joined
}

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
		if text, ok := view.(string); ok && plain != view {
			var read any
			if exactjson.Unmarshal([]byte(text), &read) == nil && read == plain {
				return Scalar{plain, strings.TrimSpace(text)}
			}
		}
	}
	return plain
}

// Split is the reverse of Join. If v holds no Scalar, it returns v itself and a nil view.
func Split[T any](v T) (plain T, view any) {
	if !holdsScalar(v) {
		return v, nil
	}
	return replace(v, func(s Scalar) any { return s.Value }).(T), replace(v, func(s Scalar) any { return s.Text })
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

func replace(v any, with func(Scalar) any) any {
	switch v := v.(type) {
	case Scalar:
		return with(v)
	case []any:
		v = slices.Clone(v)
		for i, item := range v {
			v[i] = replace(item, with)
		}
		return v
	case map[string]any:
		v = maps.Clone(v)
		for key, item := range v {
			v[key] = replace(item, with)
		}
		return v
	}
	return v
}

// Call carries text views between the engine and an invoker, past any wrapper of the application.
type Call struct {
	// Input is the view of the request's Input.
	Input any
	// SetResult takes the view of the result.
	SetResult func(view any)
}

type callKey struct{}

// NewContext returns a context that carries c.
func NewContext(ctx context.Context, c Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// FromContext returns the Call of a context, or one without effect.
func FromContext(ctx context.Context) Call {
	if c, ok := ctx.Value(callKey{}).(Call); ok {
		return c
	}
	return Call{SetResult: func(any) {}}
}
