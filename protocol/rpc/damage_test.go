package rpc

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"runtime/metrics"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
	"github.com/qiao-tx/qiao/protocol/codectest"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/hessian"
	"github.com/qiao-tx/qiao/protocol/native"
)

// capturedFrame is a frame that Seata's Java implementation has sent.
type capturedFrame struct {
	Name       string
	Seq        int    `json:"seq"`
	Class      string `json:"msg_class"`
	Kind       int16  `json:"msg_type_code"`
	Compressor byte   `json:"compressor"`
	Hex        string `json:"hex"`

	bytes []byte
}

// loadCaptured reads all captured frames in protocol/testdata.
func loadCaptured(tb testing.TB) []capturedFrame {
	tb.Helper()
	files, err := filepath.Glob("../testdata/*.jsonl")
	require.NoError(tb, err)
	require.Len(tb, files, 7)
	var all []capturedFrame
	for _, file := range files {
		data, err := os.ReadFile(file)
		require.NoError(tb, err)
		lines := bufio.NewScanner(bytes.NewReader(data))
		for lines.Scan() {
			c := capturedFrame{Name: filepath.Base(file)}
			require.NoError(tb, json.Unmarshal(lines.Bytes(), &c))
			c.bytes, err = hex.DecodeString(c.Hex)
			require.NoError(tb, err)
			all = append(all, c)
		}
		require.NoError(tb, lines.Err())
	}
	return all
}

// loadPacked builds frames from bodies that Java's compressors have compressed.
func loadPacked(tb testing.TB) []capturedFrame {
	tb.Helper()
	var all []capturedFrame
	seen := map[byte]int{}
	data, err := os.ReadFile("../compress/testdata/java.jsonl")
	require.NoError(tb, err)
	lines := bufio.NewScanner(bytes.NewReader(data))
	for lines.Scan() {
		var line struct {
			Compressor   byte
			Body, Packed string
		}
		require.NoError(tb, json.Unmarshal(lines.Bytes(), &line))
		body, err := hex.DecodeString(line.Body)
		require.NoError(tb, err)
		m, err := native.Decode(body)
		seen[line.Compressor]++
		if err != nil || len(body) > 1<<10 || seen[line.Compressor] > 6 {
			continue // skip bodies that are not messages or are large, and keep only a few for each compressor
		}
		packed, err := hex.DecodeString(line.Packed)
		require.NoError(tb, err)
		c := capturedFrame{Name: "java.jsonl", Kind: int16(m.TypeCode()), Compressor: line.Compressor}
		c.bytes, err = frame.Append(nil, &frame.Frame{Version: frame.V1, Codec: CodecSeata, Compressor: line.Compressor, Body: packed})
		require.NoError(tb, err)
		c.Hex = hex.EncodeToString(c.bytes)
		all = append(all, c)
	}
	require.NoError(tb, lines.Err())
	require.Len(tb, seen, 6)
	return all
}

// loadHessian builds frames from bodies that Java's hessian codec has written.
func loadHessian(tb testing.TB) []capturedFrame {
	tb.Helper()
	var all []capturedFrame
	seen := map[protocol.TypeCode]bool{}
	data, err := os.ReadFile("../hessian/testdata/java.jsonl")
	require.NoError(tb, err)
	lines := bufio.NewScanner(bytes.NewReader(data))
	for lines.Scan() {
		var line struct{ Hessian string }
		require.NoError(tb, json.Unmarshal(lines.Bytes(), &line))
		body, err := hex.DecodeString(line.Hessian)
		require.NoError(tb, err)
		m, _, err := hessian.Decode(body)
		require.NoError(tb, err)
		if seen[m.TypeCode()] || len(body) > 400 {
			continue
		}
		seen[m.TypeCode()] = true
		c := capturedFrame{Name: "hessian", Kind: int16(m.TypeCode()), Compressor: compress.None}
		c.bytes, err = frame.Append(nil, &frame.Frame{Version: frame.V1, Codec: CodecHessian, Body: body})
		require.NoError(tb, err)
		c.Hex = hex.EncodeToString(c.bytes)
		all = append(all, c)
	}
	require.NoError(tb, lines.Err())
	require.Greater(tb, len(all), 20)
	return all
}

// loadAll returns frames that together cover every message type, codec and compressor.
func loadAll(tb testing.TB) []capturedFrame {
	return append(append(loadCaptured(tb), loadPacked(tb)...), loadHessian(tb)...)
}

// Qiao's compressors may produce other bytes than Java's, so only the contents of a compressed body can be compared.
// The tests of package native compare the decoded fields with the fields that Java decoded.
func TestCapturedFramesAreReadAndWrittenBack(t *testing.T) {
	bodies := bodyReader{compressors: new(compress.Pool), limit: frame.MaxLen}
	seen := map[byte]int{}
	for _, c := range loadAll(t) {
		seen[c.Compressor]++
		f, err := frame.Decode(c.bytes)
		require.NoError(t, err)
		m, names, err := bodies.decodeMessage(&f)
		require.NoErrorf(t, err, "%s:%d %s", c.Name, c.Seq, c.Class)
		require.EqualValues(t, c.Kind, m.TypeCode())
		again := f
		again.Body, err = encodeAndCompress(bodies.compressors, f.Version, encoding{f.Codec, f.Compressor, names}, m)
		require.NoError(t, err)
		b, err := frame.Append(nil, &again)
		require.NoError(t, err)
		if c.Compressor == compress.None {
			require.Equal(t, c.Hex, hex.EncodeToString(b))
		}
		back, err := frame.Decode(b)
		require.NoError(t, err)
		got, _, err := bodies.decodeMessage(&back)
		require.NoError(t, err)
		require.Equal(t, m, got)
	}
	require.Len(t, seen, 7, "frames of all compressors: %v", seen)
}

// sampleFrames returns one frame for each combination of message type, codec and version. For compressed frames it
// ignores the message type, because a decompressed body is decoded like any other body.
func sampleFrames(tb testing.TB) []capturedFrame {
	return codectest.Few(append(loadAll(tb), loadVersions(tb)...), 1, func(c capturedFrame) [4]int {
		if c.Compressor != compress.None {
			c.Kind = 0
		}
		return [4]int{int(c.Kind), int(c.Compressor), int(c.bytes[10]), int(c.bytes[2])}
	})
}

// eachDamage calls f with every damaged variant of b from codectest.EachDamage. It also calls f with every truncation
// of b, after correcting the frame's length field so that the truncated body reaches its decoder.
func eachDamage(b []byte, f func(damaged []byte)) {
	codectest.EachDamage(b, f)
	if b[2] == frame.V0 {
		return
	}
	for n := frame.HeaderLen; n < len(b); n++ {
		cut := bytes.Clone(b[:n])
		binary.BigEndian.PutUint32(cut[3:], uint32(n))
		f(cut)
	}
}

// decodeFrame decodes b in the same steps as a connection that has received it.
func (r *bodyReader) decodeFrame(b []byte) (protocol.Message, codec.Names, error) {
	f, err := frame.Decode(b)
	if err != nil {
		return nil, 0, err
	}
	return r.decodeMessage(&f)
}

// isKnownDecodeError reports whether err is one of the errors with which an invalid frame closes a connection.
func isKnownDecodeError(err error) bool {
	for _, e := range []error{
		frame.ErrMagic, frame.ErrVersion, frame.ErrLength, frame.ErrTooLarge, frame.ErrHead,
		ErrCodec, compress.ErrTooLarge, compress.ErrDamaged,
	} {
		if errors.Is(err, e) {
			return true
		}
	}
	var ne *codec.Error
	return errors.As(err, &ne)
}

// allocated returns the total number of bytes that the process has allocated. The runtime counts small objects late, in
// batches, but counts objects over 32 KiB immediately.
func allocated(sample []metrics.Sample) uint64 {
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// A damaged frame must decode to a message or to a known error. Decoding must not panic or hang. It may allocate no
// more than the body's size limit plus the compressor's working memory.
func TestDamagedFramesAreMessagesOrTypedErrors(t *testing.T) {
	const limit = 64 << 10
	bodies := bodyReader{compressors: new(compress.Pool), limit: limit}
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	var n, messages int
	for _, c := range sampleFrames(t) {
		working := 1 << 20
		if c.Compressor == compress.Bzip2 { // bzip2 first tries blocks of 100 kB, and then blocks of the announced size
			working = 5 << 20
		}
		eachDamage(bytes.Clone(c.bytes), func(damaged []byte) {
			n++
			before := allocated(sample)
			m, _, err := bodies.decodeFrame(damaged)
			if used := allocated(sample) - before; used > uint64(limit+working) {
				t.Fatalf("%s:%d: %x took %d bytes of memory", c.Name, c.Seq, damaged, used)
			}
			switch {
			case err == nil && m == nil:
				t.Fatalf("%s:%d: %x is neither a message nor an error", c.Name, c.Seq, damaged)
			case err == nil:
				messages++
			case !isKnownDecodeError(err):
				t.Fatalf("%s:%d: %x: untyped error %v", c.Name, c.Seq, damaged, err)
			}
		})
	}
	t.Logf("%d damaged frames: %d messages, else errors", n, messages)
}

// This test covers all layers at once. A frame with any compressor must decode either to a known error, or to a message
// that stays the same when it is encoded and decoded again.
func FuzzMessageOfFrame(f *testing.F) {
	for _, c := range sampleFrames(f) {
		f.Add(c.bytes)
	}
	bodies := bodyReader{compressors: new(compress.Pool), limit: 1 << 20}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, names, err := bodies.decodeFrame(b)
		if err != nil && !isKnownDecodeError(err) {
			t.Fatalf("untyped error %v", err)
		}
		if err != nil {
			return
		}
		// A codec may replace a value with the closest value that it supports. So the first round trip may change the
		// message, but the second must not.
		for turn := range 2 {
			again, err := frame.Decode(b)
			require.NoError(t, err)
			again.Body, err = encodeAndCompress(bodies.compressors, again.Version, encoding{again.Codec, again.Compressor, names}, m)
			require.NoError(t, err)
			written, err := frame.Append(nil, &again)
			require.NoError(t, err)
			back, _, err := bodies.decodeFrame(written)
			require.NoError(t, err)
			require.Equal(t, m.TypeCode(), back.TypeCode())
			if turn > 0 || again.Codec == CodecSeata {
				require.Equal(t, m, back)
			}
			m = back
		}
	})
}
