package pixiu

import (
	"fmt"
	"net/http"

	pixiuhttp "github.com/apache/dubbo-go-pixiu/pkg/context/http"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/httpreply"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file handles receipts, the reply headers that list a service's work. On a Begin
// route, the gateway is the service's caller, so its commit notices a request that was
// repeated or that did not take part.
//
// Pixiu's Dubbo client drops the attachments of a reply, and so delivers no receipt.

// startCall adds the transaction of the request's context to its headers, and asks the service for a receipt.
func startCall(r *http.Request) *carry.Outgoing {
	_, call := carry.Send(r.Context(), r.Method+" "+r.URL.Path, nil)
	if httpreply.IsSafe(r.Method) {
		call.MayBeCached()
	}
	for _, pair := range call.Replace(r.Header) {
		r.Header[pair[0]] = []string{pair[1]} // Assign directly, to keep the letter case that Seata uses.
	}
	return call
}

// endCall records the service's reply in call, and removes the receipt from the gateway's response. If the reply does not
// count, the commit fails with the reason.
func endCall(call *carry.Outgoing, hc *pixiuhttp.HttpContext, status int) {
	reply, overHTTP := hc.SourceResp.(*http.Response)
	switch {
	case status >= http.StatusBadRequest:
		_ = call.Done(fmt.Errorf("status %d", status), hc.Writer.Header())
	case !overHTTP, status >= http.StatusMultipleChoices: // The gateway's caller follows a redirect, in a new transaction.
		call.Pending(hc.Writer.Header())
	default:
		_ = call.Done(nil, hc.Writer.Header(), reply.Trailer)
	}
}

// vouchForDubbo gives the caller of a Forward route a receipt for a Dubbo call. The receipt says that the call has
// reached the service, but leaves its work unverified.
func vouchForDubbo(hc *pixiuhttp.HttpContext) {
	if _, overHTTP := hc.SourceResp.(*http.Response); overHTTP || hc.LocalReply() {
		return
	}
	call := ext.ParseCall(hc.Request.Header.Get(carry.KeyCall))
	if call.Path != "" {
		hc.AddHeader(carry.KeyReceipt, ext.Receipt{Transaction: xid.ID(call.XID), Unverified: []string{call.Path}}.String())
	}
}
