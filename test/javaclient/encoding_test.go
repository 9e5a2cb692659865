//go:build linux

package javaclient

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/compress"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// encoding is the codec and compressor that a client is configured to use.
type encoding struct{ codec, compressor string }

func (e encoding) settings() []string {
	return []string{"transport.serialization=" + e.codec, "transport.compressor=" + e.compressor}
}

// The coordinator must send an unmodified client only messages in the encoding of that client's settings. The setting
// transport.serialization also lists the codecs that the client decodes, so it would drop a phase-two request in any
// other codec.
//
// TestJavaBranchesOfAnotherNode covers hessian. TestCodecsOfJava compares the output of each codec and compressor.
func TestJavaClientsChooseTheEncoding(t *testing.T) {
	t.Parallel()
	tc := testenv.Qiao(t)
	encodings := []encoding{{"protobuf", "zip"}}
	if *long {
		encodings = append(encodings, encoding{"protobuf", "none"}, encoding{"hessian", "lz4"}, encoding{"seata", "bzip2"}, encoding{"hessian", "deflater"})
	}
	for _, e := range encodings {
		t.Run(e.codec+" "+e.compressor, func(t *testing.T) {
			tap := startTap(t, tc.Address())
			java := Start(t, tap.address, "java-"+e.codec+e.compressor, e.settings()...)
			t.Run("TCC", func(t *testing.T) { testTCC(t, java) })
			tap.check(t, java, e)
		})
	}
}

// tap is a proxy between a client and the coordinator that records the frames.
type tap struct {
	address string

	mu     sync.Mutex
	frames [2][]frame.Frame // from the client, from the coordinator
	err    error
}

func startTap(t *testing.T, target string) *tap {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	tp := &tap{address: listener.Addr().String()}
	var accepting, work sync.WaitGroup
	var conns []net.Conn // owned by the accepting goroutine until it has ended
	accepting.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				_ = client.Close()
				continue
			}
			conns = append(conns, client, server)
			work.Go(func() { tp.forward(0, client, server) })
			work.Go(func() { tp.forward(1, server, client) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		accepting.Wait()
		for _, c := range conns {
			_ = c.Close()
		}
		work.Wait()
	})
	return tp
}

// forward copies and records frames until one end closes.
func (tp *tap) forward(side int, from, to net.Conn) {
	defer func() { _ = from.Close(); _ = to.Close() }()
	r := bufio.NewReader(from)
	for {
		header, err := r.Peek(frame.HeaderLen)
		if err != nil {
			return
		}
		b, f, err := readFrame(r, header)
		tp.mu.Lock()
		tp.frames[side] = append(tp.frames[side], f)
		if err != nil {
			tp.err = fmt.Errorf("side %d: %w", side, err)
		}
		tp.mu.Unlock()
		if err != nil {
			return
		}
		if _, err := to.Write(b); err != nil {
			return
		}
	}
}

// readFrame reads the frame whose header has been peeked from r, and returns its bytes and its decoded form.
func readFrame(r io.Reader, header []byte) ([]byte, frame.Frame, error) {
	n, err := frame.Length(header, frame.MaxLen)
	if err != nil {
		return nil, frame.Frame{}, err
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, frame.Frame{}, err
	}
	f, err := frame.Decode(b)
	return b, f, err
}

// check verifies that all recorded messages used the encoding e. They must include phase-two requests and an error
// reply.
func (tp *tap) check(t *testing.T, java *javapeer.Peer, e encoding) {
	t.Helper()
	const nobody = "127.0.0.1:1:42"
	assert.Equal(t, "Finished", java.Must(javapeer.Command{"op": "commit", "xid": nobody}).Status)
	assert.NotEmpty(t, java.Do(javapeer.Command{"op": "try", "xid": nobody, "name": "debit"}).Error)
	codec, err := rpc.CodecByName(e.codec)
	require.NoError(t, err)
	compressor, err := compress.ByName(e.compressor)
	require.NoError(t, err)
	tp.mu.Lock()
	defer tp.mu.Unlock()
	require.NoError(t, tp.err)
	kinds := map[string]int{}
	for side, frames := range tp.frames {
		for _, f := range frames {
			if len(f.Body) == 0 {
				continue // a heartbeat
			}
			kinds[fmt.Sprint(side, f.MessageType)]++
			require.Equal(t, codec, f.Codec, "side %d, type %d", side, f.MessageType)
			require.Equal(t, compressor, f.Compressor, "side %d, type %d", side, f.MessageType)
		}
	}
	for side, what := range map[string]string{"00": "requests", "01": "answers to orders", "10": "orders", "11": "answers"} {
		require.NotZero(t, kinds[string(side[0])+" "+string(side[1])], "no %s were seen: %v", what, kinds)
	}
}
