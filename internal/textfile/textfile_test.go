package textfile_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/simplifiedchinese"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"

	"github.com/qiao-tx/qiao/internal/textfile"
)

const text = "{\n  \"Name\": \"订单 🌉\"\r\n}\n"

func TestMarked(t *testing.T) {
	for name, e := range map[string]encoding.Encoding{
		"UTF-8":                      unicode.UTF8,
		"UTF-8 with a mark":          unicode.UTF8BOM,
		"UTF-16 little endian, mark": unicode.UTF16(unicode.LittleEndian, unicode.UseBOM),
		"UTF-16 big endian, mark":    unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
		"UTF-16 little endian":       unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
		"UTF-16 big endian":          unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
		"UTF-32 little endian, mark": utf32.UTF32(utf32.LittleEndian, utf32.UseBOM),
		"UTF-32 big endian":          utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM),
	} {
		data, err := e.NewEncoder().Bytes([]byte(text))
		require.NoError(t, err, name)
		got, err := textfile.Decode(data)
		require.NoError(t, err, name)
		require.Equal(t, text, string(got), name)
	}
	for _, short := range []string{"", "a", "桥"} {
		got, err := textfile.Decode([]byte(short))
		require.NoError(t, err)
		require.Equal(t, short, string(got))
	}
}

// A file whose encoding cannot be recognized is rejected, and the error includes a guess at the encoding.
func TestCodePages(t *testing.T) {
	chinese, err := simplifiedchinese.GBK.NewEncoder().String("a: 1\nb: 订单镕\n")
	require.NoError(t, err)
	_, err = textfile.Decode([]byte(chinese))
	require.EqualError(t, err, "line 2: the byte 0xB6 there is not UTF-8; the text may be saved as GBK: save it as UTF-8")

	french, err := charmap.Windows1252.NewEncoder().String("a: café")
	require.NoError(t, err)
	_, err = textfile.Decode([]byte(french))
	require.ErrorContains(t, err, "line 1: the byte 0xE9 there is not UTF-8; the text may be saved as Windows-1252")

	_, err = textfile.Decode([]byte("\xFF\xFEa\x00\n\x00\x00\xD8b\x00"))
	require.ErrorContains(t, err, "line 2: the text is UTF-16 and damaged there")
}
