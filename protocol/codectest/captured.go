package codectest

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/compress"
)

// Captured holds a message body that Java Seata sent, after decompression. Decoded holds the field values that Java's
// decoder read from the body, which are the expected result for Qiao's decoders.
type Captured struct {
	Name    string
	Class   string
	Body    []byte
	Decoded map[string]any
}

// captureFileCount is the expected number of capture files. Checking it keeps tests from passing when a file is missing.
const captureFileCount = 7

// LoadCaptured reads the capture files in dir, and returns the bodies of all frames that use the codec with the given
// id.
func LoadCaptured(tb testing.TB, dir string, codec byte) []Captured {
	tb.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.jsonl"))
	require.NoError(tb, err)
	require.Len(tb, files, captureFileCount)
	var pool compress.Pool
	var all []Captured
	for _, file := range files {
		data, err := os.ReadFile(file)
		require.NoError(tb, err)
		lines := bufio.NewScanner(bytes.NewReader(data))
		for lines.Scan() {
			var line struct {
				Seq        int            `json:"seq"`
				HeadLen    int            `json:"head_len"`
				Codec      byte           `json:"codec"`
				Compressor byte           `json:"compressor"`
				Class      string         `json:"msg_class"`
				Hex        string         `json:"hex"`
				Decoded    map[string]any `json:"decoded"`
			}
			d := json.NewDecoder(bytes.NewReader(lines.Bytes()))
			d.UseNumber()
			require.NoError(tb, d.Decode(&line))
			if line.Codec != codec {
				continue
			}
			frame, err := hex.DecodeString(line.Hex)
			require.NoError(tb, err)
			// The factor 10 is a generous limit for the size of the decompressed body.
			body, err := pool.Expand(nil, line.Compressor, frame[line.HeadLen:], len(frame)*10)
			require.NoError(tb, err)
			all = append(all, Captured{
				Name:    fmt.Sprintf("%s:%d/%s", filepath.Base(file), line.Seq, line.Class),
				Class:   line.Class,
				Body:    body,
				Decoded: line.Decoded,
			})
		}
		require.NoError(tb, lines.Err())
	}
	require.NotEmpty(tb, all)
	return all
}

// javaNames maps a Go field name to its possible Java names, of which each Java
// class uses one. Fields that are not listed have the Go name in lower camel case,
// with "Id" for "ID": BranchID becomes branchId.
var javaNames = map[string][]string{
	"Code":          {"resultCode"},
	"Message":       {"msg"},
	"Exception":     {"transactionExceptionCode"},
	"Group":         {"transactionServiceGroup"},
	"TimeoutMillis": {"timeout"},
	"Name":          {"transactionName"},
	"Type":          {"branchType"},
	"Status":        {"globalStatus", "branchStatus", "status"},
	"Messages":      {"msgs", "resultMessages"},
	"IDs":           {"msgIds"},
	"XID":           {"xid"},
}

// javaClass maps a Go message type to its Java class. It lists the exceptions to the naming rule of classOf.
var javaClass = map[string]string{
	"RegisterTM": "RegisterTMRequest", "Merged": "MergedWarpMessage", "MergedResult": "MergeResultMessage",
	"BatchResult": "BatchResultMessage", "GlobalStatusRequest": "GlobalStatusRequest",
}

// classOf returns the name of m's Java class. As a rule, GlobalBegin becomes GlobalBeginRequest, and GlobalBeginResult
// becomes GlobalBeginResponse.
func classOf(m protocol.Message) string {
	name := reflect.TypeOf(m).Elem().Name()
	if class, ok := javaClass[name]; ok {
		return class
	}
	if stem, ok := strings.CutSuffix(name, "Result"); ok {
		return stem + "Response"
	}
	return name + "Request"
}

// Compare checks that m has exactly the fields and values that Java's decoder reported in decoded. A null in decoded
// matches an empty value.
func Compare(t *testing.T, decoded map[string]any, m protocol.Message) {
	t.Helper()
	assert.Equal(t, decoded["@class"], classOf(m))
	seen := map[string]bool{"@class": true}
	compareFields(t, decoded, seen, reflect.ValueOf(m).Elem())
	for name, value := range decoded {
		assert.True(t, seen[name] || value == nil, "field %s = %v is lost", name, value)
	}
}

// compareFields compares each field of the struct v with Java's value in decoded, and adds the field's Java name to
// seen.
func compareFields(t *testing.T, decoded map[string]any, seen map[string]bool, v reflect.Value) {
	t.Helper()
	for i := range v.NumField() {
		field := v.Type().Field(i)
		if field.Anonymous {
			compareFields(t, decoded, seen, v.Field(i))
			continue
		}
		names, ok := javaNames[field.Name]
		if !ok {
			names = []string{strings.ToLower(field.Name[:1]) + strings.Replace(field.Name[1:], "ID", "Id", 1)}
		}
		name := ""
		for _, n := range names {
			if _, ok := decoded[n]; ok {
				name = n
			}
		}
		if !assert.NotEmpty(t, name, "Java has no field for %s among %v", field.Name, names) {
			continue
		}
		seen[name] = true
		compareValue(t, name, decoded[name], v.Field(i).Interface())
	}
}

// compareValue compares the value of a Go field, got, with the value that Java reported for it, want.
func compareValue(t *testing.T, name string, want, got any) {
	t.Helper()
	switch got := got.(type) {
	case []protocol.Message:
		list := want.([]any)
		require.Len(t, got, len(list))
		for i := range list {
			Compare(t, list[i].(map[string]any), got[i])
		}
	case []int32:
		assert.Equal(t, fmt.Sprint(want), fmt.Sprint(got), name)
	case protocol.GlobalStatus, protocol.BranchStatus, protocol.BranchType, protocol.ExceptionCode, protocol.ResultCode:
		if want == nil && name == "resultCode" {
			return // a registration response has no result code on the wire; Qiao's decoder derives it
		}
		// Java's value ends with the constant's number in parentheses, such as "(9)".
		text := fmt.Sprint(want)
		assert.Truef(t, strings.HasSuffix(text, fmt.Sprintf("(%d)", got)), "%s: %d is not %s", name, got, text)
	case string:
		if want == nil {
			want = ""
		}
		assert.Equal(t, want, got, name)
	default:
		assert.Equal(t, fmt.Sprint(want), fmt.Sprint(got), name)
	}
}
