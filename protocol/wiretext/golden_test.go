package wiretext_test

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/wiretext"
)

// capturedFrame is a frame that Seata's Java implementation has sent, together with the values that Java's decoder read
// from it.
type capturedFrame struct {
	Name        string
	Seq         int            `json:"seq"`
	Version     int            `json:"version"`
	MessageType int            `json:"message_type"`
	Codec       int            `json:"codec"`
	Compressor  int            `json:"compressor"`
	RequestID   int            `json:"request_id"`
	TypeCode    int16          `json:"msg_type_code"`
	Decoded     map[string]any `json:"decoded"`
	Hex         string         `json:"hex"`

	bytes []byte
}

func loadCaptured(tb testing.TB) []capturedFrame {
	tb.Helper()
	files, err := filepath.Glob("../testdata/*.jsonl")
	require.NoError(tb, err)
	require.GreaterOrEqual(tb, len(files), 6)
	var all []capturedFrame
	for _, file := range files {
		data, err := os.ReadFile(file)
		require.NoError(tb, err)
		lines := bufio.NewScanner(bytes.NewReader(data))
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			var c capturedFrame
			d := json.NewDecoder(bytes.NewReader(lines.Bytes()))
			d.UseNumber()
			require.NoError(tb, d.Decode(&c))
			c.Name = fmt.Sprintf("%s:%d", filepath.Base(file), c.Seq)
			c.bytes, err = hex.DecodeString(c.Hex)
			require.NoError(tb, err)
			all = append(all, c)
		}
		require.NoError(tb, lines.Err())
	}
	return all
}

// javaNames replaces Java's field names with the names that this package displays, where the two differ.
var javaNames = strings.NewReplacer(
	`"transactionServiceGroup":`, `"txServiceGroup":`, `"transactionName":`, `"name":`, `"timeout":`, `"timeoutMs":`,
	`"msgs":`, `"messages":`, `"resultMessages":`, `"messages":`)

// The JSON object must have the values that Java read, and must encode to the bytes that Java wrote. This test fails if
// a field is lost, misnamed or wrong in either direction.
func TestCapturedFramesAreWhatJavaReadAndComeBack(t *testing.T) {
	var translator wiretext.Translator
	for _, c := range loadCaptured(t) {
		f, err := translator.Decode(c.bytes)
		require.NoError(t, err, c.Name)
		text, err := json.Marshal(f)
		require.NoError(t, err)
		got := parseJSON(t, text)
		for name, want := range map[string]int{
			"version": c.Version, "message_type": c.MessageType, "codec": c.Codec, "compressor": c.Compressor, "request_id": c.RequestID,
		} {
			require.Equal(t, json.Number(fmt.Sprint(want)), got[name], "%s: %s", c.Name, name)
		}
		require.Equal(t, protocol.TypeCode(c.TypeCode).String(), got["type"], c.Name)
		if c.Compressor == 0 && c.Codec == 1 {
			require.NotContains(t, got, "raw", c.Name)
		}
		decoded, err := json.Marshal(c.Decoded)
		require.NoError(t, err)
		compare(t, c.Name, parseJSON(t, []byte(javaNames.Replace(string(decoded)))), got["body"].(map[string]any))

		back, err := translator.Encode(nil, text)
		require.NoError(t, err, "%s: %s", c.Name, text)
		require.Equal(t, c.Hex, hex.EncodeToString(back), "%s: %s", c.Name, text)
	}
}

// Every frame in the test data, of any version, must convert to JSON and back to the same bytes. This includes frames
// for which Java's decoded values were not recorded.
func TestAllFramesComeBack(t *testing.T) {
	var translator wiretext.Translator
	var inspector rpc.Inspector
	n := 0
	require.NoError(t, filepath.WalkDir("../testdata", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".jsonl" {
			return err
		}
		data, err := os.ReadFile(path)
		require.NoError(t, err)
		for text := range bytes.Lines(data) {
			var line struct{ Hex string }
			require.NoError(t, json.Unmarshal(text, &line))
			b, err := hex.DecodeString(line.Hex)
			require.NoError(t, err)
			cut, err := inspector.Cut(append(b, "more"...))
			require.NoError(t, err, "%s: %s", path, text)
			require.Equal(t, len(b), cut)
			object := mustDecode(t, b)
			back, err := translator.Encode(nil, object)
			require.NoError(t, err, "%s: %s", path, object)
			require.Equal(t, line.Hex, hex.EncodeToString(back), "%s: %s", path, object)
			n++
		}
		return nil
	}))
	require.Greater(t, n, 1000)
}

func parseJSON(t *testing.T, text []byte) (o map[string]any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	require.NoError(t, d.Decode(&o), "%s", text)
	return o
}

// compare checks a decoded object against Java's object. In Java's object, null stands for an empty value, and an
// enumeration value is followed by its number. Java's classes also have fields that are not sent.
func compare(t *testing.T, name string, java, got map[string]any) {
	for field, value := range java {
		_, ok := got[field]
		assert.True(t, ok || value == nil || value == "" || field == "@class" || field == "status", "%s: %s = %v is lost", name, field, value)
	}
	for field, value := range got {
		want, ok := java[field]
		if field == "globalStatus" && !ok || field == "branchStatus" && !ok {
			want = java["status"]
			ok = true
		}
		require.True(t, ok, "%s: Java has no field %s", name, field)
		switch value := value.(type) {
		case []any:
			list, _ := want.([]any)
			require.Len(t, value, len(list), "%s: %s", name, field)
			for i := range value {
				item, isObject := value[i].(map[string]any)
				if !isObject {
					require.Equal(t, list[i], value[i], "%s: %s", name, field)
					continue
				}
				compare(t, name+" "+fmt.Sprint(item["type"]), list[i].(map[string]any), item["body"].(map[string]any))
			}
		default:
			text := fmt.Sprint(want)
			if want == nil {
				text = ""
			}
			text, _, _ = strings.Cut(text, "(")
			if field == "resultCode" && text == "" || fmt.Sprint(want) == fmt.Sprint(value) {
				continue // the values match, or this is a registration response, which sends no result code
			}
			plain := func(s any) string { return strings.ToLower(strings.ReplaceAll(fmt.Sprint(s), "_", "")) }
			assert.Equal(t, plain(text), plain(value), "%s: %s", name, field)
		}
	}
}
