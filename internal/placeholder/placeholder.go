// Package placeholder replaces placeholders such as ${MYSQL_HOST:localhost} in the values of Seata's configuration
// files, as Spring does.
package placeholder

import "strings"

const (
	// maxPlaceholders limits the number of placeholders that are replaced in one value. The limit also stops cyclic
	// references.
	maxPlaceholders = 64
	// maxLength limits the size of a value after its placeholders are replaced, in bytes.
	maxLength = 1 << 20
)

// Remedy tells a user what to do about a placeholder that has no value.
const Remedy = "set that environment variable, or write the value itself"

// Source holds the values to which placeholders can refer.
type Source struct {
	// Env looks up an environment variable, as os.LookupEnv does.
	Env func(name string) (string, bool)
	// Keys holds the values of the file, by their dotted keys.
	Keys map[string]string
	// HOCON selects the rules of a .conf file instead of Spring's.
	HOCON bool
}

// Expand returns text with its placeholders replaced. If a placeholder has no value, it returns text unchanged and
// false.
func (s Source) Expand(text string) (string, bool) {
	expanded, ok := (&expander{Source: s}).expand(text)
	if !ok {
		return text, false
	}
	return expanded, true
}

// expander replaces the placeholders of one value.
type expander struct {
	Source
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
		if !ok || out.Len()+len(value) > maxLength {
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
	if e.HOCON {
		name = strings.TrimPrefix(placeholder, "?")
		hasFallback = false
	}
	inFile, defined := e.Keys[name]
	if !e.HOCON || !defined {
		// For the name "tc.node-list", also try TC_NODELIST and TC_NODE_LIST.
		upper := strings.ToUpper(strings.ReplaceAll(name, ".", "_"))
		variables := []string{name, strings.ReplaceAll(upper, "-", ""), strings.ReplaceAll(upper, "-", "_")}
		for _, variable := range variables {
			if value, set := e.Env(variable); set {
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
