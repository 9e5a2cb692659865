package sagalog

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// textMark is appended to a JSON value that arrived as text, such as the body 0 of a text/plain response. A state
// machine may compare that value with either 0 or '0' (see package fromtext), and the mark preserves this across a
// recovery. The mark is a tab, so all other readers of the tables ignore it as JSON white space.
const textMark = "\t"

// markTexts returns the JSON form of v with a textMark after each value that arrived
// as text. view identifies these values: it is the same tree as v, with the original
// text in place of each of them. For example, v may be {"id": 7} and view {"id":
// "7"}. encoded is the JSON form without marks, and is returned unchanged if view is
// nil.
func (s *SQL) markTexts(encoded string, v, view any) string {
	if view == nil || encoded == "" {
		return encoded
	}
	v = fromtext.Join(v, view)
	if s.cfg.Jackson { // Java's Jackson library needs class names in the JSON.
		v = withClasses(v)
	}
	return s.limits.escaped(encodeWithMarks(v))
}

// encodeWithMarks encodes v as JSON with a textMark after each fromtext.Scalar. It builds the text by hand, because
// encoding/json would remove the marks as white space.
func encodeWithMarks(v any) string {
	var parts []string
	switch v := v.(type) {
	case nil:
		return "null"
	case fromtext.Scalar:
		return string([]rune(v.Text)) + textMark // The conversion makes the text valid UTF-8, like the Scalar's value.
	case []any:
		for _, item := range v {
			parts = append(parts, encodeWithMarks(item))
		}
		return "[" + strings.Join(parts, ",") + "]"
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			parts = append(parts, encodeWithMarks(key)+":"+encodeWithMarks(v[key]))
		}
		return "{" + strings.Join(parts, ",") + "}"
	}
	text, _ := encodeValue(v, false /* jackson */) // This cannot fail, because the whole value has been encoded before.
	return text.(string)
}

// markableToken matches every JSON string, and every other scalar that is followed by a textMark. It matches unmarked
// strings too, so that it cannot match anything inside a string.
var markableToken = regexp.MustCompile(`"(?:[^"\\]|\\.)*"\t?|[\w.+-]+\t`)

// textView decodes a JSON column into its text view: the same tree, with each marked value replaced by a string that
// holds its JSON text. It returns nil if the column has no marks.
func (r *record) textView(column string) any {
	text := r.text(column)
	if !strings.Contains(text, textMark) {
		return nil
	}
	quoteMarked := func(token string) string {
		if scalar, ok := strings.CutSuffix(token, textMark); ok {
			quoted, _ := json.Marshal(scalar)
			return string(quoted)
		}
		return token
	}
	// The error is ignored here, because record.value reports it if the column is not valid JSON.
	view, _ := decodeValue(markableToken.ReplaceAllStringFunc(text, quoteMarked))
	return view
}
