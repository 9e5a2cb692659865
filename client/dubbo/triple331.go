package dubbo

import (
	"context"
	"maps"
	"net/http"
	"sync"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
)

// This file adapts triple in dubbo-go 3.3.1, which keeps a call's headers and trailers in one mutable map in the context.
// All calls of a handler share that map. Each would add its XID to the headers of the later ones, and could read another
// call's receipt.

// sharesHeaders is true for the version of dubbo-go that needs isolatedInvoker.
const sharesHeaders = constant.Version == "3.3.1"

// keyRecorder is a context that records the key that it is asked for.
type keyRecorder struct {
	context.Context
	key any
}

func (r *keyRecorder) Value(key any) any {
	r.key = key
	return nil
}

// headersKey returns triple's private context key of that map.
var headersKey = sync.OnceValue(func() any {
	var recorder keyRecorder
	triple_protocol.ExtractFromOutgoingContext(&recorder)
	return recorder.key
})

// sharedHeadersMu guards the shared maps against the concurrent calls of one handler.
var sharedHeadersMu sync.Mutex

// moveAttachments moves the attachments of ctx to inv, where dubbo-go 3.3.2 has them from the start. 3.3.1 copies them after
// the filters have run, so a forwarded XID would replace the call's own.
func moveAttachments(ctx context.Context, inv base.Invocation) context.Context {
	attachments, _ := ctx.Value(constant.AttachmentKey).(map[string]any)
	for key, value := range attachments {
		inv.SetAttachment(key, value)
	}
	return context.WithValue(ctx, constant.AttachmentKey, map[string]any{})
}

// isolatedInvoker gives each call its own map, and returns the reply's trailers as dubbo-go 3.3.2 does.
type isolatedInvoker struct{ base.Invoker }

func (i isolatedInvoker) Invoke(ctx context.Context, inv base.Invocation) result.Result {
	sharedHeadersMu.Lock()
	headers := triple_protocol.ExtractFromOutgoingContext(ctx).Clone()
	sharedHeadersMu.Unlock()
	removeTransaction(headers)
	own := map[string]http.Header{}
	callCtx := triple_protocol.NewOutgoingContext(context.WithValue(ctx, headersKey(), own), headers)
	requestPart := maps.Clone(own)

	answer := i.Invoker.Invoke(callCtx, inv)
	if !isSyncUnary(inv) {
		return answer
	}
	trailers, _ := triple_protocol.FromIncomingContext(callCtx)
	*capture(inv, keyResponseTrailer) = trailers
	// The application may read the trailers from its own context.
	if shared, ok := ctx.Value(headersKey()).(map[string]http.Header); ok {
		maps.DeleteFunc(own, func(part string, _ http.Header) bool { return requestPart[part] != nil })
		sharedHeadersMu.Lock()
		defer sharedHeadersMu.Unlock()
		maps.Copy(shared, own)
	}
	return answer
}
