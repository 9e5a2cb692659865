package httpreply

import (
	"net/http"
	"strings"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/ext"
)

const (
	// proxyBuffer is what nginx takes of a reply's head by default. It answers 502 to more.
	proxyBuffer = 4 << 10
	// addedLater is kept free for the status line, the headers that net/http adds, and the receipt's name.
	addedLater = 160
)

// Fit shortens a receipt so that it does not make the head of a reply with these headers too long for a proxy.
func Fit(receipt string, headers ...http.Header) string {
	used := 0
	for _, header := range headers {
		for key, values := range header {
			for _, value := range values {
				if key != carry.KeyReceipt { // a provisional one is replaced
					used += len(key) + len(": \r\n") + len(value)
				}
			}
		}
	}
	room := proxyBuffer - addedLater - used
	if len(receipt) <= room || used > proxyBuffer { // such a reply does not pass that proxy anyway
		return receipt
	}
	first, note, _ := strings.Cut(receipt, ",")
	parsed, ok := ext.ParseReceipt(first)
	if !ok {
		return receipt
	}
	// A hidden error takes its room before the scopes, which can be folded. If it does not fit, it loses the name of
	// its call, and then that of its exception. It is dropped only if the proxy would otherwise refuse the reply.
	if hidden, ok := ext.ParseHiddenError(note, parsed.Transaction); ok {
		for _, e := range []ext.HiddenError{hidden, {Exception: hidden.Exception}, {Exception: "Exception"}} {
			noteLength := len(e.AppendTo(first)) - len(first)
			if value := e.AppendTo(parsed.Within(room - noteLength)); len(value) <= room {
				return value
			}
		}
	}
	return parsed.Within(room)
}
