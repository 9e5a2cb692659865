package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/storage/links"
)

// Earlier returns the other nodes that still run an earlier release, whose log has format 1.
func (s *Store) Earlier() (all []Member) {
	peers := s.links.Peers()
	for _, p := range peers {
		if errors.Is(p.Away, links.ErrEarlier) {
			all = append(all, p.Member)
		}
	}
	return all
}

// sendLegacyHeartbeats supports a rolling upgrade from format 1. While this node is the leader and the target node runs
// an earlier release, it sends empty heartbeats in that release's protocol, and ignores the responses. The old node
// thus learns who the leader is, and can forward its clients' requests. The function runs until the store closes.
func (s *Store) sendLegacyHeartbeats(target Member) {
	timeout := s.config.Cluster.ElectionTimeout
	for s.pause(timeout / 5) {
		if s.leadership.Load() == nil || !slices.Contains(s.Earlier(), target) {
			continue
		}
		nc, err := s.dialLegacy(target)
		if err != nil {
			continue // retry at the next tick
		}
		s.running.Go(func() { _, _ = io.Copy(io.Discard, nc) }) // ends when nc is closed
		for leadership := s.leadership.Load(); leadership != nil; leadership = s.leadership.Load() {
			writeErr := s.writeLegacyHeartbeat(nc, leadership.Term())
			if !s.pause(timeout / 5) {
				break // the store is closing
			}
			if writeErr != nil {
				break // the outer loop connects again
			}
		}
		_ = nc.Close() // the error does not matter: responses are ignored
	}
}

// writeLegacyHeartbeat writes one heartbeat to nc, and gives up after the election timeout.
func (s *Store) writeLegacyHeartbeat(nc net.Conn, term uint64) error {
	if err := nc.SetWriteDeadline(time.Now().Add(s.config.Cluster.ElectionTimeout)); err != nil {
		return err
	}
	_, err := nc.Write(legacyHeartbeat(term, s.config.Cluster.self()))
	return err
}

// dialLegacy connects to a node with a log of format 1, using that release's handshake.
func (s *Store) dialLegacy(target Member) (net.Conn, error) {
	c := s.config.Cluster
	ctx, cancel := context.WithTimeout(context.Background(), c.ElectionTimeout)
	defer cancel()
	nc, err := c.Dial(ctx, "tcp", target.Address)
	if err != nil {
		return nil, err
	}
	if err := legacyHandshake(nc, c, target); err != nil {
		return nil, errors.Join(err, nc.Close())
	}
	return nc, nil
}

// legacyHandshake sends the opening line of the earlier release, and waits for the target node to accept it. The
// line includes a digest of the configured members and the election timeout.
func legacyHandshake(nc net.Conn, c *Cluster, target Member) error {
	members := make([]string, len(c.Members))
	for i, m := range c.Members {
		members[i] = m.Name + "=" + m.Address
	}
	settings := strings.Join(members, ",") + " " + c.ElectionTimeout.String()
	digest := crc32.Checksum([]byte(settings), crc32.MakeTable(crc32.Castagnoli))

	if err := nc.SetDeadline(time.Now().Add(c.ElectionTimeout)); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(nc, "%s%s %08x %s %s\n", links.EarlierOpening, c.Name, digest, c.Self, target.Name); err != nil {
		return err
	}

	const welcome = "welcome\n"
	reply := make([]byte, len(welcome))
	if _, err := io.ReadFull(nc, reply); err != nil {
		return err
	}
	if !bytes.Equal(reply, []byte(welcome)) {
		return links.ErrRefused
	}
	return nc.SetDeadline(time.Time{})
}

// legacyHeartbeat encodes the heartbeat of hashicorp/raft, which is an AppendEntriesRequest without entries. It
// consists of a byte for the message type, and a MessagePack map of the request's non-zero fields.
func legacyHeartbeat(term uint64, from Member) []byte {
	const (
		appendEntries   = 0 // the message type
		protocolVersion = 3
		mapOfFourFields = 0x84 // MessagePack: fixmap
		longString      = 0xda // MessagePack: str 16
	)
	appendString := func(b []byte, s string) []byte {
		b = append(b, longString)
		b = binary.BigEndian.AppendUint16(b, uint16(len(s)))
		return append(b, s...)
	}

	// Each key is a short string, whose first byte is 0xa0 plus its length.
	b := []byte{appendEntries, mapOfFourFields}
	b = append(b, "\xafProtocolVersion"...)
	b = append(b, protocolVersion)
	b = append(b, "\xa2ID"...)
	b = appendString(b, from.Name)
	b = append(b, "\xa4Addr"...)
	b = appendString(b, from.Address)
	b = append(b, "\xa4Term\xcf"...) // 0xcf announces a 64-bit unsigned integer
	return binary.BigEndian.AppendUint64(b, term)
}
