package servertest_test

import (
	"bufio"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/wiretext"
	"github.com/qiao-tx/qiao/server/servertest"
)

// testTimeout limits each wait, so that a test fails instead of hanging.
const testTimeout = time.Minute

// recordedFrame is a frame between a seata-go service and Qiao's coordinator, as written by qiao frame proxy --json.
type recordedFrame struct {
	Connection int             `json:"connection"`
	Direction  string          `json:"direction"`
	Version    int             `json:"version"`
	Kind       int             `json:"message_type"`
	Codec      int             `json:"codec"`
	ID         int64           `json:"request_id"`
	Type       string          `json:"type"`
	Body       json.RawMessage `json:"body"`
}

// The frames in testdata were recorded from the unmodified seata-go client at commit b18bcb0, which Go's module proxy
// does not have. The test sends them again, with the IDs that the coordinator assigns in this run. Each response and
// phase-two request must match the recording.
func TestFramesOfSeataGo(t *testing.T) {
	files, err := filepath.Glob("testdata/seatago-*.jsonl")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".jsonl"), func(t *testing.T) {
			t.Parallel()
			f, err := os.Open(file)
			require.NoError(t, err)
			defer func() { require.NoError(t, f.Close()) }()
			r := &replay{T: t, conns: map[int]*replayConn{}, orders: map[int64]int64{}}
			lines := bufio.NewScanner(f)
			for lines.Scan() {
				r.play(lines.Bytes())
			}
			require.NoError(t, lines.Err())
			require.NotEmpty(t, r.ids)
		})
	}
}

// replay holds the state of a recording that is being replayed.
type replay struct {
	*testing.T
	// address is the coordinator's address. Each new connection of the recording gets a new coordinator.
	address string
	conns   map[int]*replayConn
	// ids holds pairs for strings.NewReplacer: a recorded XID or branch ID, followed by the corresponding ID of this
	// run.
	ids []string
	// orders maps the recorded frame ID of a phase-two request to its frame ID in this run.
	orders     map[int64]int64
	translator wiretext.Translator
	inspector  rpc.Inspector
}

// replayConn is a connection of the replay. pending holds the frames that have arrived before the replay expected them.
type replayConn struct {
	net.Conn
	in      *bufio.Reader
	pending []recordedFrame
}

func (r *replay) connection(number int) *replayConn {
	if r.conns[number] == nil {
		for _, c := range r.conns {
			require.NoError(r, c.Close()) // In the recording, the coordinator restarted at this point.
		}
		r.address = servertest.Start(r.T)
		c, err := net.Dial("tcp", r.address)
		require.NoError(r, err)
		r.Cleanup(func() { _ = c.Close() })
		require.NoError(r, c.SetDeadline(time.Now().Add(testTimeout)))
		r.conns = map[int]*replayConn{number: {Conn: c, in: bufio.NewReader(c)}}
	}
	return r.conns[number]
}

func (r *replay) play(line []byte) {
	var f recordedFrame
	require.NoError(r, json.Unmarshal([]byte(strings.NewReplacer(r.ids...).Replace(string(line))), &f))
	c := r.connection(f.Connection)
	if f.Direction == "s2c" {
		r.expect(c, f)
		return
	}
	if f.Kind == int(frame.Response) {
		f.ID = r.orders[f.ID]
	}
	text, err := json.Marshal(f)
	require.NoError(r, err)
	data, err := r.translator.Encode(nil, text)
	require.NoError(r, err)
	_, err = c.Write(data)
	require.NoError(r, err)
}

// expect waits for a frame that corresponds to the recorded frame want, and compares their bodies.
func (r *replay) expect(c *replayConn, want recordedFrame) {
	for i := 0; ; i++ {
		if i == len(c.pending) {
			c.pending = append(c.pending, r.receive(c))
		}
		got := c.pending[i]
		if got.Type != want.Type || want.Kind == int(frame.Response) && got.ID != want.ID {
			continue
		}
		c.pending = append(c.pending[:i], c.pending[i+1:]...)
		r.mapIDs(want.Body, got.Body)
		require.JSONEq(r, strings.NewReplacer(r.ids...).Replace(string(want.Body)), string(got.Body), want.Type)
		r.orders[want.ID] = got.ID
		return
	}
}

func (r *replay) receive(c *replayConn) (f recordedFrame) {
	var data []byte
	for {
		n, err := r.inspector.Cut(data)
		require.NoError(r, err)
		if n > 0 {
			break
		}
		b, err := c.in.ReadByte()
		require.NoError(r, err, "waiting for the coordinator")
		data = append(data, b)
	}
	read, err := r.translator.Read(data)
	require.NoError(r, err)
	text, err := json.Marshal(read)
	require.NoError(r, err)
	require.NoError(r, json.Unmarshal(text, &f))
	return f
}

// mapIDs adds the XID and branch ID of a received frame to r.ids, if they differ from the recorded IDs.
func (r *replay) mapIDs(want, got json.RawMessage) {
	type ids struct {
		XID    string      `json:"xid"`
		Branch json.Number `json:"branchId"`
	}
	var then, now ids
	require.NoError(r, json.Unmarshal(want, &then))
	require.NoError(r, json.Unmarshal(got, &now))
	for _, pair := range [][2]string{{then.XID, now.XID}, {then.Branch.String(), now.Branch.String()}} {
		if pair[0] != pair[1] {
			r.ids = append(r.ids, pair[0], pair[1])
		}
	}
}
