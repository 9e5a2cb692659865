package carry

import (
	"cmp"
	"net/url"
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// Dubbo Java forwards the attachments of a request to each call that its provider makes, and those of the last reply to
// its own. It does replace the name of the calling application, by which a forwarded KeyCall is recognized.

// sender has that name as the protocols dubbo and triple carry it. dubbo-go sets neither, but forwards both.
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

// String prefers the name for dubbo: Java sets that one over dubbo, and drops it over triple.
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

// receivedCall is one value of KeyCall.
type receivedCall struct {
	ext.Call
	text string
}

// forwardedBy reports whether the value was meant for the sender of the request.
func (c receivedCall) forwardedBy(s sender) bool {
	if s == (sender{}) {
		return false
	}
	if _, rest, ok := strings.Cut(c.text, viaParameter); ok {
		via, _, _ := strings.Cut(rest, ";")
		return via != s.String()
	}
	// Only callers over Dubbo name their target, and only those can be senders themselves.
	return !strings.Contains(c.text, ";to=")
}

// ownCalls leaves out the forwarded values, which also come out of a suspended transaction.
func (r *Received) ownCalls() (own []ext.Call) {
	for _, c := range r.calls {
		if !c.forwardedBy(r.sender) {
			own = append(own, c.Call)
		}
	}
	return own
}
