package dubbo

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbo/internal/dubboerr"
	"github.com/qiao-tx/qiao/internal/inflight"
)

// This file passes receipts over Dubbo. A consumer asks for a receipt with the
// attachment carry.KeyCall. The provider then adds the receipt to its reply: a list
// of the branches that it has registered for the call. The commit compares the
// receipts with the transaction's branches, and so notices the work of a failed or
// repeated call.

// targetParameter introduces the last parameter of carry.KeyCall, which names the called method. Java and dubbo-go
// forward attachments automatically, even while the transaction is suspended. So a provider uses the value only if it
// serves the named method.
const targetParameter = ";to="

// targetOf returns the name of the called method, in a form that is equal in the consumer and the provider. The name is
// in lower case, because dubbo-go accepts either case for a method's first letter.
func targetOf(next base.Invoker, inv base.Invocation) string {
	method := inv.MethodName()
	if inv.IsGenericInvocation() {
		method, _ = inv.Arguments()[0].(string)
	}
	return strings.ToLower(next.GetURL().Service() + "/" + method)
}

// isForwardedCallKey reports whether the attachment key is a carry.KeyCall that was meant for another service.
func isForwardedCallKey(key string, next base.Invoker, inv base.Invocation) bool {
	if !strings.EqualFold(key, carry.KeyCall) {
		return false
	}
	value, _ := inv.GetAttachment(key)
	if _, to, ok := strings.Cut(value, targetParameter); ok {
		return to != url.PathEscape(targetOf(next, inv))
	}
	// A value without a target is not from a Dubbo consumer. It can still be meant for a triple provider, which gRPC
	// and HTTP clients call directly.
	return next.GetURL().Protocol != constant.TriProtocol
}

// attachReceipt adds a receipt to the attachments of a provider's reply.
func attachReceipt(answer result.Result, inv base.Invocation, receipt string) {
	if conn := handlerConn(inv); conn != nil {
		conn.ResponseTrailer().Set(carry.KeyReceipt, receipt)
		return
	}
	attachments := map[string]any{}
	// The protocol dubbo sends a reply's attachments only if they include the caller's Dubbo version.
	if version, ok := inv.Attachments()[constant.Dubbo].(string); ok {
		attachments[constant.Dubbo] = version
	}
	// Copy the map, since it may be the request's, which other code may be reading.
	maps.Copy(attachments, answer.Attachments())
	attachments[carry.KeyReceipt] = receipt
	answer.SetAttachments(attachments)
}

// expectReceipt prepares a unary call so that the reply's receipt can be read. It returns a function to call with the
// result. That function passes the receipt to call, and sets an error if call does not accept the reply.
func expectReceipt(ctx context.Context, call *carry.Outgoing, next base.Invoker, inv base.Invocation) func(result.Result) {
	protocol := next.GetURL().Protocol
	var header, trailer *http.Header
	if protocol == constant.TriProtocol {
		header = capture(inv, constant.ResponseHeaderKey)
		trailer = capture(inv, constant.ResponseTrailerKey)
	}
	return func(answer result.Result) {
		switch err := answer.Error(); {
		case didNoWork(err, next, inv):
			call.NotRun()
		case protocol == constant.TriProtocol:
			answer.SetError(call.Done(err, *header, *trailer))
		case protocol == constant.DubboProtocol && inflight.AcceptsErrors(ctx) && dubboerr.IsException(err):
			// dubbo-go discards the attachments of an exception, and with them the receipt. The application accepts the
			// provider's errors, so keep the call's work without a receipt.
			call.Pending(nil)
		default:
			answer.SetError(call.Done(err, receiptOf(answer)))
		}
	}
}

// capture returns the map in which triple will store the reply's headers or trailers. It adds the map to inv if the
// application has not supplied one.
func capture(inv base.Invocation, attribute string) *http.Header {
	header, _ := inv.GetAttributeWithDefaultValue(attribute, nil).(*http.Header)
	if header == nil {
		header = new(http.Header)
		inv.SetAttribute(attribute, header)
	}
	return header
}

func receiptOf(answer result.Result) http.Header {
	receipt, _ := answer.Attachments()[carry.KeyReceipt].(string)
	return http.Header{carry.KeyReceipt: {receipt}}
}
