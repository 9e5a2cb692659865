package schedules

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// topic is a section of a file in testdata/undecided, as one server sees it. The README there describes the format.
type topic struct {
	name                                       string
	noWait, simple, stale, first, apart, crash bool
	// lines has the lines of each key, including the lines that the topic inherits from the start of its file.
	lines map[string][]namedSQL
}

type namedSQL struct{ name, sql string }

// values returns the values of the lines with a key.
func (p *topic) values(key string) (all []string) {
	for _, line := range p.lines[key] {
		all = append(all, line.sql)
	}
	return all
}

// value returns the value of a key that has at most one line.
func (p *topic) value(key string) string { return strings.Join(p.values(key), "") }

var (
	serverPrefix = regexp.MustCompile(`^\[([ayps]+)\] `)
	topicLine    = regexp.MustCompile(`^(servers|schema|rows|tables|parameters|counters|A|B|own|enter|leave|save|bystander)(?: (\w+))?: (.+)$`)
)

// readTopics returns the topics of a file that run on a server.
func readTopics(t *testing.T, file string, s *server) (topics []*topic) {
	text, err := os.ReadFile(filepath.Join("testdata", "undecided", file+".txt"))
	require.NoError(t, err)
	common := &topic{lines: map[string][]namedSQL{}}
	current := common
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		prefix := serverPrefix.FindStringSubmatch(line)
		applies := prefix == nil || strings.Contains(prefix[1], s.initial)
		line = serverPrefix.ReplaceAllString(line, "")
		switch header, isHeader := strings.CutPrefix(line, "== "); {
		case isHeader:
			current = newTopic(t, strings.Fields(header))
			if applies {
				topics = append(topics, current)
			}
		case applies && line != "" && line[0] != '#':
			parts := topicLine.FindStringSubmatch(line)
			require.NotNil(t, parts, "%s has an unknown line: %s", file, line)
			key := parts[1]
			current.lines[key] = append(current.lines[key], expandChoices(namedSQL{parts[2], parts[3]})...)
		}
	}
	if !strings.Contains(common.value("servers"), s.initial) {
		return nil
	}
	for _, p := range topics {
		own := p.lines
		p.lines = maps.Clone(common.lines)
		maps.Copy(p.lines, own)
	}
	return topics
}

func newTopic(t *testing.T, header []string) *topic {
	p := &topic{name: header[0], lines: map[string][]namedSQL{}}
	options := map[string]*bool{"nowait": &p.noWait, "simple": &p.simple, "stale": &p.stale, "first": &p.first, "apart": &p.apart, "crash": &p.crash}
	for _, option := range header[1:] {
		require.Contains(t, options, option)
		*options[option] = true
	}
	return p
}

// choices matches "{x | y}". A choice may contain a quoted JSON object.
var choices = regexp.MustCompile(`\{(?:[^{}]|'\{[^{}]*\}')* \| (?:[^{}]|'\{[^{}]*\}')*\}`)

// expandChoices returns one statement for each combination of the choices in s.
func expandChoices(s namedSQL) (all []namedSQL) {
	at := choices.FindStringIndex(s.sql)
	if at == nil {
		return []namedSQL{{s.name, strings.Join(strings.Fields(s.sql), " ")}}
	}
	for i, choice := range strings.Split(s.sql[at[0]+1:at[1]-1], " | ") {
		all = append(all, expandChoices(namedSQL{fmt.Sprint(s.name, ".", i+1), s.sql[:at[0]] + " " + choice + " " + s.sql[at[1]:]})...)
	}
	return all
}

var markedValue = regexp.MustCompile(`\?('[^']*'|[\d.]+)`)

// bindValues turns the values that text marks with a question mark into literals, or into arguments.
func bindValues(s *server, text string, asArguments bool) (query string, args []any) {
	query = markedValue.ReplaceAllStringFunc(text, func(marked string) string {
		if !asArguments {
			return marked[1:]
		}
		args = append(args, goValue(marked[1:]))
		if s == postgreSQL {
			return fmt.Sprint("$", len(args))
		}
		return "?"
	})
	return query, args
}

func goValue(literal string) any {
	if n, err := strconv.Atoi(literal); err == nil {
		return n
	}
	if f, err := strconv.ParseFloat(literal, 64); err == nil {
		return f
	}
	return strings.Trim(literal, "'")
}

func isWrite(text string) bool {
	return slices.ContainsFunc([]string{"INSERT ", "UPDATE ", "DELETE "}, func(verb string) bool {
		return strings.HasPrefix(text, verb) || strings.Contains(text, "("+verb)
	})
}

func hasRows(text string) bool { return !isWrite(text) || strings.Contains(text, " RETURNING ") }

// isOrdered reports whether a statement has an ORDER BY outside of all parentheses.
func isOrdered(text string) bool {
	_, rest, found := strings.CutLast(text, "ORDER BY")
	return found && strings.Count(rest, "(") == strings.Count(rest, ")")
}
