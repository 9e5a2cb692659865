// Package textfile helps to read files that people edit by hand, such as configuration files. [Decode] converts a file
// to UTF-8. It accepts byte-order marks, UTF-16 and UTF-32, and for any other encoding returns an error with a guess at
// its name. [YAMLHint] explains common mistakes in YAML files.
package textfile

import (
	"bytes"
	"fmt"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

// Decode returns the text of a file in UTF-8, without a byte-order mark.
//
// It rejects a file in a legacy code page such as GBK. Those files have no mark, and the same bytes are valid in
// several code pages, so they cannot be converted safely. The error gives the line number and the likely encoding.
func Decode(data []byte) ([]byte, error) {
	name, enc := detectEncoding(data)
	if enc != nil {
		text, err := enc.NewDecoder().Bytes(data)
		if err != nil {
			return nil, fmt.Errorf("text that begins as %s: %w", name, err)
		}
		if i := bytes.Index(text, []byte(string(utf8.RuneError))); i >= 0 {
			return nil, fmt.Errorf("line %d: the text is %s and damaged there; save it as UTF-8", lineNumber(text, i), name)
		}
		return text, nil
	}
	data = bytes.TrimPrefix(data, []byte("\xEF\xBB\xBF"))
	for i := 0; i < len(data); {
		r, width := utf8.DecodeRune(data[i:])
		if r == utf8.RuneError && width == 1 {
			return nil, fmt.Errorf("line %d: the byte 0x%X there is not UTF-8; the text may be saved as %s: save it as UTF-8",
				lineNumber(data, i), data[i], guessCodePage(data))
		}
		i += width
	}
	return data, nil
}

// lineNumber returns the number of the line that contains the given byte offset, counting from 1.
func lineNumber(text []byte, offset int) int { return bytes.Count(text[:offset], []byte{'\n'}) + 1 }

// detectEncoding recognizes UTF-16 and UTF-32 by the byte-order mark, or by the zero bytes in ASCII characters. For any
// other encoding it returns nil.
func detectEncoding(data []byte) (name string, enc encoding.Encoding) {
	startsWith := func(mark string) bool { return bytes.HasPrefix(data, []byte(mark)) }
	hasZeroPattern := func(pattern string) bool { // in a pattern, 0 matches a zero byte and x any other byte
		if len(data) < len(pattern) {
			return false
		}
		for i, want := range pattern {
			if (want == '0') != (data[i] == 0) {
				return false
			}
		}
		return true
	}
	switch {
	case startsWith("\xFF\xFE\x00\x00"), hasZeroPattern("x000"):
		return "UTF-32", utf32.UTF32(utf32.LittleEndian, utf32.UseBOM)
	case startsWith("\x00\x00\xFE\xFF"), hasZeroPattern("000x"):
		return "UTF-32", utf32.UTF32(utf32.BigEndian, utf32.UseBOM)
	case startsWith("\xFF\xFE"), hasZeroPattern("x0x0"), len(data) == 2 && hasZeroPattern("x0"):
		return "UTF-16", unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)
	case startsWith("\xFE\xFF"), hasZeroPattern("0x0x"), len(data) == 2 && hasZeroPattern("0x"):
		return "UTF-16", unicode.UTF16(unicode.BigEndian, unicode.UseBOM)
	}
	return "", nil
}

// guessCodePage guesses the code page of text that is not UTF-8. In Chinese text, non-ASCII bytes come in pairs. In European
// text, they mostly stand alone.
func guessCodePage(data []byte) string {
	pairs, alone := 0, 0
	for i := 0; i < len(data); i++ {
		switch {
		case data[i] < utf8.RuneSelf:
		case i+1 < len(data) && data[i+1] >= utf8.RuneSelf:
			pairs++
			i++
		default:
			alone++
		}
	}
	if pairs > alone {
		return "GBK"
	}
	return "Windows-1252 or another code page"
}
