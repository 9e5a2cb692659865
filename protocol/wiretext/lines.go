package wiretext

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"unicode"

	"github.com/qiao-tx/qiao/internal/clip"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// maxShownBytes is the length in bytes at which a string in a line is truncated.
const maxShownBytes = 300

// Lines formats the frame for people to read, with one line for each message. It shows names instead of numbers, omits
// empty fields, and hides credentials. A merged message is followed by a line for each of its parts, with the part's
// request id.
func (f *Frame) Lines() []string {
	m := f.Body.Message
	var line strings.Builder
	line.WriteString(f.title())
	fmt.Fprintf(&line, " id=%d", f.RequestID)
	for _, key := range sortedKeys(f.HeadMap) {
		value := f.HeadMap[key]
		if ext.IsSecret(key) {
			value = "***" // people share this output with others
		}
		fmt.Fprintf(&line, " head.%s=%s", formatWord(key), formatWord(value))
	}
	writeFields(&line, m)
	lines := []string{line.String()}
	list, ids := bundledMessages(m)
	for i, part := range list {
		line.Reset()
		fmt.Fprintf(&line, "  %v", part.TypeCode())
		if i < len(ids) {
			fmt.Fprintf(&line, " id=%d", ids[i])
		}
		writeFields(&line, part)
		lines = append(lines, line.String())
	}
	return lines
}

// title returns the message's name, followed by any unusual properties of the frame, as in "GlobalBegin (version 0,
// hessian)".
func (f *Frame) title() string {
	notes := make([]string, 0, 4)
	if f.Version != defaultVersion {
		notes = append(notes, fmt.Sprintf("version %d", f.Version))
	}
	if f.MessageType == frame.OneWay {
		notes = append(notes, "one-way")
	}
	if name := rpc.CodecName(f.Codec); name != "seata" {
		notes = append(notes, name)
	}
	if f.Compressor != compress.None {
		notes = append(notes, compress.Name(f.Compressor))
	}
	title := f.Type
	switch f.MessageType {
	case frame.HeartbeatRequest:
		title = "Ping"
	case frame.HeartbeatResponse:
		title = "Pong"
	}
	if len(notes) > 0 {
		title += " (" + strings.Join(notes, ", ") + ")"
	}
	return title
}

// bundledMessages returns the messages inside a merged message m, and their request ids if m has them.
func bundledMessages(m protocol.Message) (list []protocol.Message, ids []int32) {
	for _, v := range fields(m) {
		switch value := v.Interface().(type) {
		case []protocol.Message:
			list = value
		case []int32:
			ids = value
		}
	}
	return list, ids
}

// writeFields appends the fields of m to line, as name=value. It omits empty strings and lists of ids, and shows only
// the length of a list of messages. It also omits the zero exception code of a successful result, which has no meaning.
func writeFields(line *strings.Builder, m protocol.Message) {
	succeeded := false
	for name, v := range fields(m) {
		if code, ok := v.Interface().(protocol.ResultCode); ok {
			succeeded = code == protocol.ResultSuccess
		}
		_, isException := v.Interface().(protocol.ExceptionCode)
		switch {
		case isException && succeeded && v.IsZero(): // omitted
		case v.Kind() == reflect.Slice:
			if isMessageList(v) {
				fmt.Fprintf(line, " %s=%d", name, v.Len())
			}
		case v.Kind() == reflect.String:
			text := v.String()
			if strings.HasPrefix(name, "resourceId") {
				text = protocol.HideCredentials(text) // people share this output with others
			}
			if text != "" {
				fmt.Fprintf(line, " %s=%s", name, formatWord(text))
			}
		case nameOfValue(v) != "":
			fmt.Fprintf(line, " %s=%s", name, nameOfValue(v))
		default:
			fmt.Fprintf(line, " %s=%v", name, v)
		}
	}
}

// formatWord formats s as a single word of a line. It truncates a long string, and quotes a string that is empty or
// contains spaces or special characters.
func formatWord(s string) string {
	truncationNote := ""
	if len(s) > maxShownBytes {
		truncationNote = fmt.Sprintf("…(%d bytes)", len(s))
		s = clip.Bytes(s, maxShownBytes)
	}
	if s == "" || strings.ContainsFunc(s, needsQuoting) {
		s = strconv.Quote(s)
	}
	return s + truncationNote
}

// needsQuoting reports whether a string that contains r must be quoted to be readable as one word.
func needsQuoting(r rune) bool {
	return unicode.IsSpace(r) || !unicode.IsPrint(r) || r == '"' || r == unicode.ReplacementChar
}
