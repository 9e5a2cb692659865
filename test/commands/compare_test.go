//go:build unix

package commands

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// result is the outcome of one command line.
type result struct {
	stage, line string
	exitCode    int
	// output holds the JSON values that the command printed.
	output []any
}

// unstableMembers lists the JSON members whose values differ between runs. They hold measurements, opaque codes, or the
// timeline of an open transaction, which lags by up to a second. Only their presence is compared.
var unstableMembers = []string{"beginTimes", "bytes", "confirm", "millis", "next", "progress", "revision", "seconds"}

// buildMembers lists the JSON members that describe a build. They depend on whether the binary was built in a git
// clone.
var buildMembers = []string{"commit", "modified", "version"}

// unstableTexts matches the text that differs between two runs of the same program. The patterns are replaced in this
// order.
var unstableTexts = []struct {
	pattern     *regexp.Regexp
	placeholder string
}{
	{regexp.MustCompile(`version (\(devel\)|v\d[^\s,;]*)`), "version <version>"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)?`), "<time>"},
	{regexp.MustCompile(`\b(\d+(\.\d+)?(ms|s|m|h))+\b`), "<duration>"},
	{regexp.MustCompile(`127\.0\.0\.1:\d+`), "<address>"},
	{regexp.MustCompile(`\b[0-9a-f]{12,}\b|[A-Z2-7]{26,}`), "<id>"},
}

// parseOutput decodes a sequence of JSON values, and replaces their unstable parts with placeholders. labels replaces
// the known ids with their labels.
func parseOutput(text string, labels *strings.Replacer) ([]any, error) {
	values := []any{}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	for decoder.More() {
		var value any
		if err := decoder.Decode(&value); err != nil {
			return nil, err
		}
		values = append(values, normalize(value, labels))
	}
	return values, nil
}

func normalize(value any, labels *strings.Replacer) any {
	switch v := value.(type) {
	case map[string]any:
		for _, name := range buildMembers {
			delete(v, name)
		}
		for name := range v {
			v[name] = normalize(v[name], labels)
			if slices.Contains(unstableMembers, name) {
				v[name] = "<unstable>"
			}
		}
	case []any:
		for i := range v {
			v[i] = normalize(v[i], labels)
		}
	case string:
		return normalizeText(v, labels)
	case json.Number:
		return number(normalizeText(v.String(), labels))
	}
	return value
}

// number is the text of a JSON number. It is a separate type, so that the number 1 differs from the string "1".
type number string

func normalizeText(text string, labels *strings.Replacer) string {
	text = labels.Replace(text)
	for _, u := range unstableTexts {
		text = u.pattern.ReplaceAllLiteralString(text, u.placeholder)
	}
	return text
}

// comparison finds the differences that would affect a script written for the release.
type comparison struct {
	// printed holds the path, without array indexes, of each member that the release has printed anywhere. A member
	// that is not in this set is new. If a member of this set appears where the release omitted it, its value has
	// changed from zero.
	printed map[string]bool
}

func newComparison(release []result) comparison {
	c := comparison{printed: map[string]bool{}}
	for _, r := range release {
		c.notePrinted("", r.output)
	}
	return c
}

func (c comparison) notePrinted(path string, value any) {
	c.printed[path] = true
	switch v := value.(type) {
	case map[string]any:
		for name, member := range v {
			c.notePrinted(path+"."+name, member)
		}
	case []any:
		for _, element := range v {
			c.notePrinted(path, element)
		}
	}
}

func (c comparison) differences(was, now result) []string {
	found := c.compare("", was.output, now.output)
	if was.exitCode != now.exitCode {
		found = append(found, fmt.Sprintf("the exit code was %d, is %d", was.exitCode, now.exitCode))
	}
	return found
}

var index = regexp.MustCompile(`\[\d+\]`)

// isLaterFormat reports whether a member of "qiao version" differs only because a stored format has been added. The
// program must still read all formats of the release.
func isLaterFormat(path string, was, now any) bool {
	switch {
	case strings.HasSuffix(path, ".readsFormats"):
		before, _ := was.([]any)
		after, _ := now.([]any)
		return len(after) > len(before) && slices.Equal(before, after[:len(before)])
	case strings.HasSuffix(path, ".writesFormat"):
		before, errBefore := strconv.Atoi(fmt.Sprint(was))
		after, errAfter := strconv.Atoi(fmt.Sprint(now))
		return errBefore == nil && errAfter == nil && after > before
	}
	return false
}

func TestStoredFormatsMayOnlyBeAdded(t *testing.T) {
	one, two, three := number("1"), number("2"), number("3")
	assert.True(t, isLaterFormat("[0].readsFormats", []any{one}, []any{one, two}))
	assert.False(t, isLaterFormat("[0].readsFormats", []any{one}, []any{two, three}))
	assert.True(t, isLaterFormat("[0].writesFormat", one, two))
	assert.False(t, isLaterFormat("[0].writesFormat", two, one))
	assert.False(t, isLaterFormat("[0].attempts", one, two))
}

func (c comparison) compare(path string, was, now any) (found []string) {
	if isLaterFormat(path, was, now) {
		return nil
	}
	switch was := was.(type) {
	case map[string]any:
		if now, ok := now.(map[string]any); ok {
			return c.compareObjects(path, was, now)
		}
	case []any:
		if now, ok := now.([]any); ok && len(now) == len(was) {
			for i := range was {
				found = append(found, c.compare(fmt.Sprintf("%s[%d]", path, i), was[i], now[i])...)
			}
			return found
		}
	default:
		if was == now {
			return nil
		}
	}
	return []string{fmt.Sprintf("output%s was %s, is %s", path, describe(was), describe(now))}
}

func (c comparison) compareObjects(path string, was, now map[string]any) (found []string) {
	for _, name := range slices.Sorted(maps.Keys(was)) {
		if value, ok := now[name]; ok {
			found = append(found, c.compare(path+"."+name, was[name], value)...)
		} else {
			found = append(found, fmt.Sprintf("output%s.%s was %s, is absent", path, name, describe(was[name])))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if _, ok := was[name]; !ok && c.printed[index.ReplaceAllString(path, "")+"."+name] {
			found = append(found, fmt.Sprintf("output%s.%s was absent, is %s", path, name, describe(now[name])))
		}
	}
	return found
}

func describe(value any) string {
	switch v := value.(type) {
	case []any:
		return fmt.Sprintf("a list of %d: %.1000s", len(v), fmt.Sprint(v))
	case string:
		return fmt.Sprintf("%q", v)
	}
	return fmt.Sprint(value)
}

func TestWhatCountsAsADifference(t *testing.T) {
	parse := func(text string) result {
		output, err := parseOutput(text, strings.NewReplacer("tc:1:7", "<first>", "tc:2:8", "<first>", "tc:2:9", "<second>"))
		require.NoError(t, err)
		return result{output: output}
	}
	for _, c := range []struct{ was, now, want string }{
		{`{"xid":"tc:1:7"}`, `{"xid":"tc:2:8"}`, ""},
		{`{"xid":"tc:1:7"}`, `{"xid":"tc:2:9"}`, `output[0].xid was "<first>", is "<second>"`},
		{`"2026-01-31T14:00:00Z, 2s ago at 127.0.0.1:1"`, `"2027-02-01T01:02:03.4+08:00, 1m3s ago at 127.0.0.1:22"`, ""},
		{`{"next":"a"}`, `{"next":"b"}`, ""},
		{`{"next":"a"}`, `{}`, `output[0].next was "<unstable>", is absent`},
		{`{"n":1}`, `{"n":1,"new":2}`, ""},
		{`{"n":1}`, `{"n":"1"}`, `output[0].n was 1, is "1"`},
		{`{"items":[]}`, `{"items":null}`, "output[0].items was a list of 0: [], is <nil>"},
		{`{"items":[1]}`, `{"items":[]}`, "output[0].items was a list of 1: [1], is a list of 0: []"},
		{`[{"more":true},{}]`, `[{"more":true},{"more":true}]`, "output[0][1].more was absent, is true"},
		{`1`, `1 2`, "output was a list of 1: [1], is a list of 2: [1 2]"},
	} {
		was := parse(c.was)
		found := newComparison([]result{was}).differences(was, parse(c.now))
		assert.Equal(t, c.want, strings.Join(found, "\n"), "%s and %s", c.was, c.now)
	}
	assert.Equal(t, []string{"the exit code was 0, is 1"}, newComparison(nil).differences(result{}, result{exitCode: 1}))
}
