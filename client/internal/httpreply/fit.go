package httpreply

import (
	"net/http"
	"strings"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/ext"
)

const (
	// proxyBufferSize is nginx's default size limit for the status line and headers of a reply, in bytes. nginx responds
	// with 502 if they are larger.
	proxyBufferSize = 4 << 10
	// reservedHeaderBytes is the number of bytes reserved for the status line, the headers that net/http adds, and the name of
	// the receipt header.
	reservedHeaderBytes = 160
)

// Fit shortens a receipt if necessary, so that it fits into a proxy's buffer
// together with the other headers of the reply. If those headers alone exceed the
// buffer, Fit returns the receipt unchanged.
//
// A receipt is a reply header that lists the work done for a call in a global
// transaction. It has an entry for each run of a handler (a scope), so it grows with
// the number of nested calls. Receipt.Within returns a more compact form.
func Fit(receipt string, headers ...http.Header) string {
	used := 0
	for _, header := range headers {
		for key, values := range header {
			for _, value := range values {
				if key != carry.KeyReceipt { // A receipt that is already in the headers does not count: it will be replaced.
					used += len(key) + len(": \r\n") + len(value)
				}
			}
		}
	}
	room := proxyBufferSize - reservedHeaderBytes - used
	if len(receipt) <= room || used > proxyBufferSize {
		// If the other headers already exceed the buffer, a shorter receipt would not get the reply through the proxy.
		return receipt
	}
	return shorten(receipt, room)
}

// shorten implements Fit for a receipt that is longer than room.
func shorten(receipt string, room int) string {
	receiptText, notes, _ := strings.Cut(receipt, ",")
	note, _, _ := strings.Cut(notes, ",")
	parsed, ok := ext.ParseReceipt(receiptText)
	if !ok {
		return receipt
	}
	repeatable := ", " + ext.RepeatableNote(parsed.Transaction)
	if before, after, found := strings.Cut(receipt, repeatable); found { // Without this note, the transaction could not commit.
		return shorten(before+after, room-len(repeatable)) + repeatable
	}
	// A note about a hidden error (an exception behind a success status) may follow the receipt. The note has priority
	// over the list of scopes, which can be compacted. If the note does not fit, we first omit the name of the call,
	// and then the name of the exception. The note is dropped only if the proxy would otherwise refuse the reply.
	if hidden, ok := ext.ParseHiddenError(note, parsed.Transaction); ok {
		variants := []ext.HiddenError{hidden, {Exception: hidden.Exception}, {Exception: "Exception"}}
		for _, e := range variants {
			noteLength := len(e.AppendTo(receiptText)) - len(receiptText)
			value := e.AppendTo(parsed.Within(room - noteLength))
			if len(value) <= room {
				return value
			}
		}
	}
	return parsed.Within(room)
}
