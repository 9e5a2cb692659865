package httpreply

import (
	"net/http"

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
	parsed, ok := ext.ParseReceipt(receipt)
	if !ok {
		return receipt
	}
	return parsed.Within(room)
}
