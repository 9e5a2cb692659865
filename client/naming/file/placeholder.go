package file

import (
	"os"
	"strings"
)

// maxPlaceholders limits the number of placeholders, such as ${name}, that are
// replaced in one value of a configuration file. The limit also stops cyclic
// references.
const maxPlaceholders = 64

// expander replaces the placeholders of one value.
type expander struct {
	settings *Settings
	// count is the number of replacements so far.
	count int
}

// expand replaces the placeholders of text, and reports whether all of them have a value.
func (e *expander) expand(text string) (string, bool) {
	var out strings.Builder
	for {
		before, rest, _ := strings.Cut(text, "${")
		end := closingBrace(rest)
		if end < 0 {
			return out.String() + text, true
		}
		e.count++
		if e.count > maxPlaceholders {
			return "", false
		}
		value, ok := e.lookup(rest[:end])
		if !ok || out.Len()+len(value) > maxFileSize {
			return "", false
		}
		out.WriteString(before + value)
		text = rest[end+1:]
	}
}

// lookup returns the value of a placeholder, which has the form name or name:default. Like Spring, it tries the
// environment first, then the file's other keys, and then the default. In a HOCON file there are no defaults, and the
// file takes precedence over the environment.
func (e *expander) lookup(placeholder string) (string, bool) {
	name, fallback, hasFallback := strings.Cut(placeholder, ":")
	hocon := e.settings.hocon
	if hocon {
		name = strings.TrimPrefix(placeholder, "?")
		hasFallback = false
	}
	inFile, defined := e.settings.values[name]
	if !hocon || !defined {
		// For the name "tc.node-list", also try TC_NODELIST and TC_NODE_LIST.
		upper := strings.ToUpper(strings.ReplaceAll(name, ".", "_"))
		variables := []string{name, strings.ReplaceAll(upper, "-", ""), strings.ReplaceAll(upper, "-", "_")}
		for _, variable := range variables {
			if value, set := os.LookupEnv(variable); set {
				return value, true
			}
		}
	}
	switch {
	case defined:
		return e.expand(inFile)
	case hasFallback:
		return e.expand(fallback)
	}
	return "", false
}

// closingBrace returns the index of the first unmatched } of text, or -1.
func closingBrace(text string) int {
	depth := 0
	for i := range len(text) {
		switch text[i] {
		case '{':
			depth++
		case '}':
			depth--
			if depth < 0 {
				return i
			}
		}
	}
	return -1
}

// expandPlaceholders returns value with its placeholders replaced. If a placeholder has no value, it returns value unchanged and
// false. Settings that do not come from a file are never expanded.
func (s *Settings) expandPlaceholders(value string) (string, bool) {
	if !s.fromFile {
		return value, true
	}
	e := &expander{settings: s}
	text, ok := e.expand(value)
	if !ok {
		return value, false
	}
	return text, true
}

const placeholderRemedy = "set that environment variable, or write the value itself"
