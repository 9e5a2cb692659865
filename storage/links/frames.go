package links

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/qiao-tx/qiao/storage/quorum"
)

// After the handshake, each message is sent as one frame. A frame has these fields, with integers in little-endian
// order:
//   - the length of the rest of the frame (4 bytes)
//   - the timestamps Message.Asked and Message.Echo, from which the leader computes its lease (8 bytes each)
//   - the length of the log's name (1 byte), and then that random name, which tells clusters apart (see Hello.Log)
//   - the message in the Raft library's encoding
//
// frameHead is the size of the fields before the name.
const (
	frameHead = 4 + 8 + 8 + 1
	// maxFrame is the largest frame that is accepted, in bytes. It exceeds the size of the largest log entry.
	maxFrame = 80 << 20
)

// appendFrame appends the frame for m to dst. log is the name of the sender's log.
func appendFrame(dst []byte, log string, m *quorum.Message) ([]byte, error) {
	start := len(dst)
	dst = binary.LittleEndian.AppendUint32(dst, 0) // the length, which is set below
	dst = binary.LittleEndian.AppendUint64(dst, uint64(m.Asked))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(m.Echo))
	dst = append(dst, byte(len(log)))
	dst = append(dst, log...)
	dst, err := proto.MarshalOptions{}.MarshalAppend(dst, m.Message)
	if err != nil {
		return nil, err
	}
	binary.LittleEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst, nil
}

// readFrame reads one frame, and returns the name of the sender's log and the message.
func readFrame(in *bufio.Reader) (log string, m quorum.Message, err error) {
	var head [frameHead]byte
	if _, err := io.ReadFull(in, head[:]); err != nil {
		return "", m, err
	}
	// size counts the bytes after the head: the log's name and the message.
	size := int64(binary.LittleEndian.Uint32(head[:])) - (frameHead - 4)
	nameBytes := int64(head[frameHead-1])
	if size < nameBytes || size > maxFrame {
		return "", m, fmt.Errorf("a message of %d bytes; at most %d are allowed", size, maxFrame)
	}
	m.Asked = time.Duration(binary.LittleEndian.Uint64(head[4:]))
	m.Echo = time.Duration(binary.LittleEndian.Uint64(head[12:]))
	var data []byte
	for at := int64(0); at < size; at = int64(len(data)) {
		// Grow the buffer only as data arrives, so that a false length cannot cause a large allocation.
		data = append(data, make([]byte, min(size-at, 1<<20))...)
		if _, err := io.ReadFull(in, data[at:]); err != nil {
			return "", m, err
		}
	}
	m.Message = new(raftpb.Message)
	// Discard unknown fields, because Raft would count them as a difference between two memberships.
	err = proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data[nameBytes:], m.Message)
	return string(data[:nameBytes]), m, err
}
