package links

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/qiao-tx/qiao/storage/quorum"
)

// A snapshot has a connection of its own: the message that announces it, then its content in pieces, each after its
// length, up to an empty one. The answer is a line that says "whole", or nothing.
const (
	piece = 256 << 10
	whole = "whole\n"
)

// sendSnapshot reports whether the other node has the snapshot.
func (l *Links) sendSnapshot(ctx context.Context, to Member, m *quorum.Message) bool {
	err := l.copySnapshot(ctx, to, m)
	if err != nil && ctx.Err() == nil && l.isNews("a snapshot for "+to.Name) {
		l.logger.Warn("another node did not get a snapshot; it will be sent again", "node", to.Name, "reason", err)
	}
	return err == nil
}

func (l *Links) copySnapshot(ctx context.Context, to Member, m *quorum.Message) error {
	content, err := l.node.Content(m.Snapshot)
	if err != nil {
		return err
	}
	defer content.Close()
	mine := l.hello(to.Name)
	mine.Snapshot = true
	nc, _, err := l.dialPeer(ctx, to, &mine)
	if err != nil {
		return err
	}
	defer l.drop(nc)
	frame, err := appendFrame(nil, l.node.Hello().Log, m)
	if err != nil {
		return err
	}
	out := &chunkWriter{nc: nc}
	if err = writeAll(nc, frame); err == nil {
		_, err = io.CopyBuffer(out, content, make([]byte, piece))
	}
	if err == nil {
		_, err = out.Write(nil)
	}
	if err == nil {
		err = nc.SetReadDeadline(time.Now().Add(10 * time.Minute)) // the other one makes it durable and reads it
	}
	answer := make([]byte, len(whole))
	if err == nil {
		_, err = io.ReadFull(nc, answer)
	}
	return err
}

// chunkWriter writes each piece after its length.
type chunkWriter struct{ nc net.Conn }

func (p *chunkWriter) Write(b []byte) (int, error) {
	if err := writeAll(p.nc, binary.LittleEndian.AppendUint32(nil, uint32(len(b)))); err != nil {
		return 0, err
	}
	return len(b), writeAll(p.nc, b)
}

// chunkReader reads pieces up to the empty one.
type chunkReader struct {
	nc   net.Conn
	in   *bufio.Reader
	left int
}

func (r *chunkReader) Read(b []byte) (int, error) {
	if err := r.nc.SetReadDeadline(time.Now().Add(2 * patience)); err != nil {
		return 0, err
	}
	if r.left == 0 {
		var head [4]byte
		if _, err := io.ReadFull(r.in, head[:]); err != nil {
			return 0, errors.Join(io.ErrUnexpectedEOF, err)
		}
		switch r.left = int(binary.LittleEndian.Uint32(head[:])); {
		case r.left > piece:
			return 0, fmt.Errorf("a piece of %d bytes; at most %d are allowed", r.left, piece)
		case r.left == 0:
			return 0, io.EOF
		}
	}
	n, err := r.in.Read(b[:min(len(b), r.left)])
	r.left -= n
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// receiveSnapshot takes what sendSnapshot sends.
func (l *Links) receiveSnapshot(nc net.Conn, in *bufio.Reader, theirs *Hello) error {
	m, err := l.read(in, theirs)
	if err != nil {
		if hasEnded(err) {
			return nil // the sender tries again
		}
		return err
	}
	if m.Type != raftpb.MsgSnap || m.Snapshot == nil {
		return errors.New("a connection for a snapshot begins with another message")
	}
	if err := l.node.Arrive(m.Snapshot, &chunkReader{nc: nc, in: in}); err != nil {
		if !l.isNews("a snapshot of " + theirs.Name) { // the reason may name a file, which is another one each time
			return nil
		}
		return fmt.Errorf("take a snapshot from another node: %w", err)
	}
	l.node.Receive(m)
	_, _ = nc.Write([]byte(whole)) // without it the sender sends it again
	return nil
}
