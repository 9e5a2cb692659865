package file

import (
	"fmt"
	"strings"
)

const (
	// maxDepth limits the nesting of blocks.
	maxDepth = 32
	// maxKey limits the length of a dotted key, in bytes.
	maxKey = 1024
)

// confParser parses the subset of HOCON that Seata's .conf files use: blocks, dotted and quoted keys, the separators =
// and :, quoted and unquoted values, and comments. It flattens the blocks, so that `a { b = 1 }` yields the key "a.b".
//
// Lists are skipped, because no setting of Seata's registries is a list. Other features of HOCON, such as include and
// +=, are syntax errors. A placeholder ${...} within a value is kept as text, and Settings expands it later.
type confParser struct {
	text string
	// pos is the offset of the next unread byte in text.
	at     int
	values map[string]string
}

// parseConf parses the text of a .conf file, and returns its values by dotted key.
func parseConf(text string) (map[string]string, error) {
	p := &confParser{text: text, values: make(map[string]string)}
	p.space()
	braced := p.take('{')
	if err := p.block("", 0, braced); err != nil {
		return nil, err
	}
	p.space()
	if p.at < len(p.text) {
		return nil, p.syntaxError("text after the last brace")
	}
	return p.values, nil
}

// block reads settings up to the closing brace, or to the end of the text.
func (p *confParser) block(prefix string, depth int, braced bool) error {
	if depth > maxDepth {
		return p.syntaxError("blocks are nested more than %d deep", maxDepth)
	}
	for {
		p.space()
		switch {
		case p.at == len(p.text) && braced:
			return p.syntaxError("a closing brace is missing")
		case p.at == len(p.text):
			return nil
		case braced && p.take('}'):
			return nil
		}
		if err := p.setting(prefix, depth); err != nil {
			return err
		}
	}
}

// setting reads one key with its value or block.
func (p *confParser) setting(prefix string, depth int) error {
	key, err := p.key()
	if err != nil {
		return err
	}
	if key == "" {
		return p.syntaxError("want a key")
	}
	if prefix != "" {
		key = prefix + "." + key
	}
	if len(key) > maxKey {
		return p.syntaxError("a key of %d bytes", len(key))
	}

	p.blank()
	assigned := p.take('=') || p.take(':')
	p.space()
	if p.take('{') {
		return p.block(key, depth+1, true)
	}
	if !assigned {
		return p.syntaxError("after %q want =, : or {", key)
	}
	if p.take('[') {
		return p.list(1)
	}
	value, err := p.value()
	p.values[key] = value
	return err
}

// key reads a dotted key, parts of which may be quoted.
func (p *confParser) key() (string, error) {
	var key strings.Builder
	for p.at < len(p.text) {
		c := p.text[p.at]
		switch {
		case c == '"':
			part, err := p.quoted()
			if err != nil {
				return "", err
			}
			key.WriteString(part)
			continue
		case strings.IndexByte(" \t\r\n=:{}[],#", c) >= 0 || p.comment():
			return key.String(), nil
		case strings.IndexByte("$+`^?!@*&\\", c) >= 0:
			return "", p.syntaxError("%q in a key", c)
		}
		key.WriteByte(c)
		p.at++
	}
	return key.String(), nil
}

// value reads quoted and bare text up to the end of the setting.
func (p *confParser) value() (string, error) {
	var value strings.Builder
	for p.at < len(p.text) {
		c := p.text[p.at]
		switch {
		case c == '"':
			part, err := p.quoted()
			if err != nil {
				return "", err
			}
			value.WriteString(part)
			continue
		case strings.HasPrefix(p.text[p.at:], "${"):
			end := strings.IndexByte(p.text[p.at:], '}')
			if end < 0 {
				return "", p.syntaxError("${ without }")
			}
			value.WriteString(p.text[p.at : p.at+end+1])
			p.at += end + 1
			continue
		case strings.IndexByte("\r\n,}", c) >= 0 || p.comment():
			return strings.TrimSpace(value.String()), nil
		case c == '{' || c == '[':
			return "", p.syntaxError("%q in a value; put quotes around it", c)
		}
		value.WriteByte(c)
		p.at++
	}
	return strings.TrimSpace(value.String()), nil
}

// quoted reads "text" or """text""".
func (p *confParser) quoted() (string, error) {
	if strings.HasPrefix(p.text[p.at:], `"""`) {
		p.at += 3
		end := strings.Index(p.text[p.at:], `"""`)
		if end < 0 {
			return "", p.syntaxError(`""" without an end`)
		}
		part := p.text[p.at : p.at+end]
		p.at += end + 3
		return part, nil
	}
	var part strings.Builder
	p.at++ // Skip the opening quote.
	for ; p.at < len(p.text); p.at++ {
		switch c := p.text[p.at]; c {
		case '"':
			p.at++
			return part.String(), nil
		case '\r', '\n':
			return "", p.syntaxError("a line ends within quotes")
		case '\\':
			p.at++
			if p.at == len(p.text) || strings.IndexByte(`"\/`, p.text[p.at]) < 0 {
				return "", p.syntaxError(`after \ want ", \ or /`)
			}
			part.WriteByte(p.text[p.at])
		default:
			part.WriteByte(c)
		}
	}
	return "", p.syntaxError("the closing quote is missing")
}

// skipList skips the rest of a list. depth is the number of open brackets.
func (p *confParser) list(depth int) error {
	for depth > 0 {
		p.space()
		switch {
		case p.at == len(p.text):
			return p.syntaxError("a closing bracket is missing")
		case p.text[p.at] == '"':
			if _, err := p.quoted(); err != nil {
				return err
			}
			continue
		case p.text[p.at] == '[':
			depth++
		case p.text[p.at] == ']':
			depth--
		}
		p.at++
	}
	return nil
}

// space skips blanks, line ends, commas and comments.
func (p *confParser) space() {
	for p.at < len(p.text) {
		switch {
		case p.comment():
			for p.at < len(p.text) && p.text[p.at] != '\n' {
				p.at++
			}
		case strings.IndexByte(" \t\r\n,", p.text[p.at]) >= 0:
			p.at++
		default:
			return
		}
	}
}

// blank skips blanks within a line.
func (p *confParser) blank() {
	for p.at < len(p.text) && strings.IndexByte(" \t", p.text[p.at]) >= 0 {
		p.at++
	}
}

// comment reports whether a comment begins here.
func (p *confParser) comment() bool {
	return p.at < len(p.text) && (p.text[p.at] == '#' || strings.HasPrefix(p.text[p.at:], "//"))
}

// take consumes the next byte if it is c, and reports whether it did.
func (p *confParser) take(c byte) bool {
	if p.at < len(p.text) && p.text[p.at] == c {
		p.at++
		return true
	}
	return false
}

// syntaxError returns an error that starts with the number of the current line.
func (p *confParser) syntaxError(format string, args ...any) error {
	line := 1 + strings.Count(p.text[:min(p.at, len(p.text))], "\n")
	return fmt.Errorf("line %d: %s", line, fmt.Sprintf(format, args...))
}
