package protocol

import (
	"strings"

	"github.com/qiao-tx/qiao/internal/clip"
)

// Size limits, in bytes, for the values of HeadBusinessKey and HeadCause. A business
// key is the application's name for a transaction, such as an order number. A cause
// is the reason that is given for a rollback.
const (
	MaxBusinessKey = 256
	MaxCause       = 1000
)

// Truncate returns text as valid UTF-8 of at most limit bytes, which must be 3 or more. A text that was cut ends
// with "…".
func Truncate(text string, limit int) string {
	return clip.Ellipsis(strings.ToValidUTF8(text, "\uFFFD"), limit)
}
