package exectest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
)

// script holds the replies that a story (one test case) has not used yet, and the
// story's output. The scripted database and coordinator look up their replies here.
type script struct {
	mu sync.Mutex
	// replies are used once each, in order. Of the standing replies, the last one that matches is used.
	replies, standing []reply
	lines             []string
}

// reply answers a request whose line in the output contains pattern.
type reply struct{ pattern, text string }

// load adds the replies in input to the script, and returns the application's
// statements. A line "> PATTERN => REPLY" is used once. A line ">> PATTERN => REPLY"
// is a standing reply, for any number of requests. Any other line is a statement,
// optionally followed by " -- args: " and its arguments.
func (s *script) load(input string) (statements []exec.Request) {
	for line := range strings.SplitSeq(input, "\n") {
		marker, rest, _ := strings.Cut(line, " ")
		pattern, text, _ := strings.Cut(rest, " => ")
		switch marker {
		case ">":
			s.replies = append(s.replies, reply{pattern, text})
		case ">>":
			s.standing = append(s.standing, reply{pattern, text})
		default:
			query, args, _ := strings.Cut(line, " -- args: ")
			returnsRows := marker == "SELECT" || strings.Contains(query, "RETURNING")
			statements = append(statements, exec.Request{SQL: query, Args: parseValues(args), Query: returnsRows})
		}
	}
	return statements
}

// ask prints a request with its reply, and returns the reply. It returns "" if the script has none.
func (s *script) ask(receiver, request string) string {
	text := s.takeReply(receiver + " " + request)
	if text != "" {
		request += "\n        => " + text
	}
	s.print(receiver, request)
	return text
}

func (s *script) takeReply(request string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.replies) > 0 && strings.Contains(request, s.replies[0].pattern) {
		text := s.replies[0].text
		s.replies = s.replies[1:]
		return text
	}
	for _, r := range slices.Backward(s.standing) {
		if strings.Contains(request, r.pattern) {
			return r.text
		}
	}
	return ""
}

func (s *script) print(label, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = append(s.lines, fmt.Sprintf("%-5s %s", label, text))
}

// output returns the printed lines. It abbreviates a request to the coordinator that is repeated, as in polling.
func (s *script) output() string {
	var out strings.Builder
	for lines := s.lines; len(lines) > 0; {
		n := 1
		for n < len(lines) && lines[n] == lines[0] && strings.HasPrefix(lines[0], "tc") { // "tc" labels the coordinator.
			n++
		}
		out.WriteString(lines[0])
		if n > 1 {
			fmt.Fprintf(&out, " (%d times)", n)
		}
		out.WriteString("\n")
		lines = lines[n:]
	}
	return out.String()
}

// parseValues converts words to values: NULL, integers and strings. In a string, ~ stands for a space.
func parseValues(text string) (values []any) {
	for word := range strings.FieldsSeq(text) {
		number, err := strconv.ParseInt(word, 10, 64)
		switch {
		case err == nil:
			values = append(values, number)
		case word == "NULL":
			values = append(values, nil)
		default:
			values = append(values, strings.ReplaceAll(word, "~", " "))
		}
	}
	return values
}

func formatRows(rows [][]any) string {
	if len(rows) == 0 {
		return "none"
	}
	texts := make([]string, len(rows))
	for i, row := range rows {
		texts[i] = formatValues(row)
	}
	return strings.Join(texts, " | ")
}

func formatValues(values []any) string {
	words := make([]string, len(values))
	for i, value := range values {
		words[i] = dialect.Text(value)
		if value == nil {
			words[i] = "NULL"
		}
	}
	return strings.Join(words, " ")
}
