package sagalog

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// textMark follows a value that arrived as text. To every other reader of the tables it is white space in JSON.
const textMark = "\t"

// markTexts returns encoded, the JSON of v, with marks for the values of which view has the text.
func (s *SQL) markTexts(encoded string, v, view any) string {
	if view == nil || encoded == "" {
		return encoded
	}
	if v = fromtext.Join(v, view); s.cfg.Jackson {
		v = withClasses(v)
	}
	return s.limits.escaped(marked(v))
}

// marked encodes a value by hand, as encoding/json drops white space.
func marked(v any) string {
	var parts []string
	switch v := v.(type) {
	case nil:
		return "null"
	case fromtext.Scalar:
		return string([]rune(v.Text)) + textMark // valid UTF-8, as in its value
	case []any:
		for _, item := range v {
			parts = append(parts, marked(item))
		}
		return "[" + strings.Join(parts, ",") + "]"
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			parts = append(parts, marked(key)+":"+marked(v[key]))
		}
		return "{" + strings.Join(parts, ",") + "}"
	}
	text, _ := encodeValue(v, false) // the whole value was encoded before
	return text.(string)
}

// markable matches all strings, so that nothing matches within one, and the other scalars that have a mark.
var markable = regexp.MustCompile(`"(?:[^"\\]|\\.)*"\t?|[\w.+-]+\t`)

// textView returns the text view of a column with JSON, or nil if it has no marks.
func (r *record) textView(column string) any {
	text := r.text(column)
	if !strings.Contains(text, textMark) {
		return nil
	}
	view, _ := decodeValue(markable.ReplaceAllStringFunc(text, func(token string) string {
		if scalar, ok := strings.CutSuffix(token, textMark); ok {
			quoted, _ := json.Marshal(scalar)
			return string(quoted)
		}
		return token
	})) // record.value reports a column that is not JSON
	return view
}
