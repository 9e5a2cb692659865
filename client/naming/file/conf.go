package file

import (
	"fmt"
	"strings"
)

const (
	// maxDepth limits the nesting of blocks.
	maxDepth = 32
	// maxKeyLength limits the length of a dotted key, in bytes.
	maxKeyLength = 1024
)

// confParser parses the subset of HOCON that Seata's .conf files use: blocks, dotted and quoted keys, the separators =
// and :, quoted and unquoted values, and comments. It flattens the blocks, so that `a { b = 1 }` yields the key "a.b".
//
// Lists are skipped, because no setting of Seata's registries is a list. Other features of HOCON, such as include and
// +=, are syntax errors. A placeholder ${...} within a value is kept as text, and Settings expands it later.
type confParser struct {
	text string
	// pos is the offset of the next unread byte in text.
	pos    int
	values map[string]string
}

// parseConf parses the text of a .conf file, and returns its values by dotted key.
func parseConf(text string) (map[string]string, error) {
	p := &confParser{text: text, values: make(map[string]string)}
	p.skipSeparators()
	braced := p.consume('{')
	if err := p.parseBlock("", 0, braced); err != nil {
		return nil, err
	}
	p.skipSeparators()
	if p.pos < len(p.text) {
		return nil, p.syntaxError("text after the last brace")
	}
	return p.values, nil
}

// parseBlock reads settings up to the closing brace, or to the end of the text.
func (p *confParser) parseBlock(prefix string, depth int, braced bool) error {
	if depth > maxDepth {
		return p.syntaxError("blocks are nested more than %d deep", maxDepth)
	}
	for {
		p.skipSeparators()
		switch {
		case p.pos == len(p.text) && braced:
			return p.syntaxError("a closing brace is missing")
		case p.pos == len(p.text):
			return nil
		case braced && p.consume('}'):
			return nil
		}
		if err := p.parseSetting(prefix, depth); err != nil {
			return err
		}
	}
}

// parseSetting reads one key with its value or block.
func (p *confParser) parseSetting(prefix string, depth int) error {
	key, err := p.parseKey()
	if err != nil {
		return err
	}
	if key == "" {
		return p.syntaxError("want a key")
	}
	if prefix != "" {
		key = prefix + "." + key
	}
	if len(key) > maxKeyLength {
		return p.syntaxError("a key of %d bytes", len(key))
	}

	p.skipBlanks()
	assigned := p.consume('=') || p.consume(':')
	p.skipSeparators()
	if p.consume('{') {
		return p.parseBlock(key, depth+1, true /* braced */)
	}
	if !assigned {
		return p.syntaxError("after %q want =, : or {", key)
	}
	if p.consume('[') {
		return p.skipList(1)
	}
	value, err := p.parseValue()
	p.values[key] = value
	return err
}

// parseKey reads a dotted key, parts of which may be quoted.
func (p *confParser) parseKey() (string, error) {
	var key strings.Builder
	for p.pos < len(p.text) {
		c := p.text[p.pos]
		switch {
		case c == '"':
			part, err := p.parseQuoted()
			if err != nil {
				return "", err
			}
			key.WriteString(part)
			continue
		case strings.IndexByte(" \t\r\n=:{}[],#", c) >= 0 || p.atComment():
			return key.String(), nil
		case strings.IndexByte("$+`^?!@*&\\", c) >= 0:
			return "", p.syntaxError("%q in a key", c)
		}
		key.WriteByte(c)
		p.pos++
	}
	return key.String(), nil
}

// parseValue reads quoted and bare text up to the end of the setting.
func (p *confParser) parseValue() (string, error) {
	var value strings.Builder
	for p.pos < len(p.text) {
		c := p.text[p.pos]
		switch {
		case c == '"':
			part, err := p.parseQuoted()
			if err != nil {
				return "", err
			}
			value.WriteString(part)
			continue
		case strings.HasPrefix(p.text[p.pos:], "${"):
			end := strings.IndexByte(p.text[p.pos:], '}')
			if end < 0 {
				return "", p.syntaxError("${ without }")
			}
			value.WriteString(p.text[p.pos : p.pos+end+1])
			p.pos += end + 1
			continue
		case strings.IndexByte("\r\n,}", c) >= 0 || p.atComment():
			return strings.TrimSpace(value.String()), nil
		case c == '{' || c == '[':
			return "", p.syntaxError("%q in a value; put quotes around it", c)
		}
		value.WriteByte(c)
		p.pos++
	}
	return strings.TrimSpace(value.String()), nil
}

// parseQuoted reads "text" or """text""".
func (p *confParser) parseQuoted() (string, error) {
	if strings.HasPrefix(p.text[p.pos:], `"""`) {
		p.pos += 3
		end := strings.Index(p.text[p.pos:], `"""`)
		if end < 0 {
			return "", p.syntaxError(`""" without an end`)
		}
		part := p.text[p.pos : p.pos+end]
		p.pos += end + 3
		return part, nil
	}
	var part strings.Builder
	p.pos++ // Skip the opening quote.
	for ; p.pos < len(p.text); p.pos++ {
		switch c := p.text[p.pos]; c {
		case '"':
			p.pos++
			return part.String(), nil
		case '\r', '\n':
			return "", p.syntaxError("a line ends within quotes")
		case '\\':
			p.pos++
			if p.pos == len(p.text) || strings.IndexByte(`"\/`, p.text[p.pos]) < 0 {
				return "", p.syntaxError(`after \ want ", \ or /`)
			}
			part.WriteByte(p.text[p.pos])
		default:
			part.WriteByte(c)
		}
	}
	return "", p.syntaxError("the closing quote is missing")
}

// skipList skips the rest of a list. depth is the number of open brackets.
func (p *confParser) skipList(depth int) error {
	for depth > 0 {
		p.skipSeparators()
		switch {
		case p.pos == len(p.text):
			return p.syntaxError("a closing bracket is missing")
		case p.text[p.pos] == '"':
			if _, err := p.parseQuoted(); err != nil {
				return err
			}
			continue
		case p.text[p.pos] == '[':
			depth++
		case p.text[p.pos] == ']':
			depth--
		}
		p.pos++
	}
	return nil
}

// skipSeparators skips blanks, line ends, commas and comments.
func (p *confParser) skipSeparators() {
	for p.pos < len(p.text) {
		switch {
		case p.atComment():
			for p.pos < len(p.text) && p.text[p.pos] != '\n' {
				p.pos++
			}
		case strings.IndexByte(" \t\r\n,", p.text[p.pos]) >= 0:
			p.pos++
		default:
			return
		}
	}
}

// skipBlanks skips blanks within a line.
func (p *confParser) skipBlanks() {
	for p.pos < len(p.text) && strings.IndexByte(" \t", p.text[p.pos]) >= 0 {
		p.pos++
	}
}

// atComment reports whether a comment begins here.
func (p *confParser) atComment() bool {
	return p.pos < len(p.text) && (p.text[p.pos] == '#' || strings.HasPrefix(p.text[p.pos:], "//"))
}

// consume consumes the next byte if it is c, and reports whether it did.
func (p *confParser) consume(c byte) bool {
	if p.pos < len(p.text) && p.text[p.pos] == c {
		p.pos++
		return true
	}
	return false
}

// syntaxError returns an error that starts with the number of the current line.
func (p *confParser) syntaxError(format string, args ...any) error {
	line := 1 + strings.Count(p.text[:min(p.pos, len(p.text))], "\n")
	return fmt.Errorf("line %d: %s", line, fmt.Sprintf(format, args...))
}
