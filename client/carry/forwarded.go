package carry

import (
	"cmp"
	"net/url"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// This file detects a KeyCall that a Java service has forwarded. KeyCall is Qiao's
// request header that identifies one call in a global transaction, and asks for a
// list of the work done for it. Attachments are Dubbo's headers.
//
// A Dubbo Java provider copies the attachments of its request to every call that it
// makes, and the attachments of the last reply to its own reply. So if Go calls
// Java, and Java calls Go, the last service receives a KeyCall that was meant for
// the Java service. But Java does replace the name of the calling application. So
// the Go caller repeats that name inside KeyCall (see Via), and a provider that
// receives a different name knows that the value was forwarded.

// sender holds the name of the calling application, from the attachments of the protocols dubbo and triple. dubbo-go
// sets neither attachment, but forwards both.
type sender struct{ dubbo, triple string }

const (
	keyDubboSender  = "remote.application"
	keyTripleSender = "tri-consumer-appname"
	viaParameter    = ";via="
)

func isSenderKey(key string) bool {
	return strings.EqualFold(key, keyDubboSender) || strings.EqualFold(key, keyTripleSender)
}

func (s *sender) add(key string, value any) {
	switch {
	case strings.EqualFold(key, keyDubboSender):
		s.dubbo = firstText(value)
	case strings.EqualFold(key, keyTripleSender):
		s.triple = firstText(value)
	}
}

func firstText(value any) string {
	if values, ok := value.([]string); ok && len(values) > 0 {
		return values[0]
	}
	text, _ := value.(string)
	return text
}

// String returns the escaped name. It prefers the dubbo attachment, because Java sets that attachment in calls over
// dubbo, and removes it in calls over triple.
func (s sender) String() string { return url.PathEscape(cmp.Or(s.dubbo, s.triple)) }

// Via returns the parameter to append to [KeyCall] in a Dubbo request with these attachments. It lets a provider
// notice that a Java service has forwarded the value.
func Via(attachments map[string]any) string {
	var s sender
	for key, value := range attachments {
		s.add(key, value)
	}
	return viaParameter + s.String()
}

// receivedCall holds one value of KeyCall, both parsed and as text.
type receivedCall struct {
	ext.Call
	text string
}

// forwardedBy reports whether the value was originally addressed to s, the sender of this request, which has only
// forwarded it.
func (c receivedCall) forwardedBy(s sender) bool {
	if s == (sender{}) {
		return false
	}
	if _, rest, ok := strings.Cut(c.text, viaParameter); ok {
		via, _, _ := strings.Cut(rest, ";")
		return via != s.String()
	}
	// Without a via parameter, look for the parameter "to", which names the called
	// method. s has a name, so it is a Dubbo caller, and a Dubbo caller always
	// writes that parameter. So a value without it cannot have been written by s.
	return !strings.Contains(c.text, ";to=")
}

// ownCalls returns the values of KeyCall that were not forwarded. A forwarded value does not prove that the call is in
// a transaction, because Java forwards it even while the transaction is suspended.
func (r *Received) ownCalls() (own []ext.Call) {
	for _, c := range r.calls {
		if !c.forwardedBy(r.sender) {
			own = append(own, c.Call)
		}
	}
	return own
}
