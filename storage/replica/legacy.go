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
func (s *Store) sendLegacyHeartbeats(to Member) {
	timeout := s.config.Cluster.ElectionTimeout
	for s.pause(timeout / 5) {
		if s.leads.Load() == nil || !slices.Contains(s.Earlier(), to) {
			continue
		}
		nc, err := s.dialLegacy(to)
		if err != nil {
			continue // retry at the next tick
		}
		s.running.Go(func() { _, _ = io.Copy(io.Discard, nc) }) // ends when nc is closed
		for leads := s.leads.Load(); leads != nil && err == nil; leads = s.leads.Load() {
			err = nc.SetWriteDeadline(time.Now().Add(timeout))
			if err == nil {
				_, err = nc.Write(legacyHeartbeat(leads.Term(), s.config.Cluster.self()))
			}
			if !s.pause(timeout / 5) {
				break
			}
		}
		_ = nc.Close() // the error does not matter: responses are ignored
	}
}

// dialLegacy connects to a node with a log of format 1, using that release's handshake.
func (s *Store) dialLegacy(to Member) (net.Conn, error) {
	c := s.config.Cluster
	ctx, cancel := context.WithTimeout(context.Background(), c.ElectionTimeout)
	defer cancel()
	nc, err := c.Dial(ctx, "tcp", to.Address)
	if err != nil {
		return nil, err
	}
	list := make([]string, len(c.Members))
	for i, m := range c.Members {
		list[i] = m.Name + "=" + m.Address
	}
	digest := crc32.Checksum([]byte(strings.Join(list, ",")+" "+c.ElectionTimeout.String()), crc32.MakeTable(crc32.Castagnoli))
	err = nc.SetDeadline(time.Now().Add(c.ElectionTimeout))
	if err == nil {
		_, err = fmt.Fprintf(nc, "%s%s %08x %s %s\n", links.EarlierOpening, c.Name, digest, c.Self, to.Name)
	}
	const welcome = "welcome\n"
	answer := make([]byte, len(welcome))
	if err == nil {
		_, err = io.ReadFull(nc, answer)
	}
	if err == nil && !bytes.Equal(answer, []byte(welcome)) {
		err = links.ErrRefused
	}
	if err == nil {
		err = nc.SetDeadline(time.Time{})
	}
	if err != nil {
		return nil, errors.Join(err, nc.Close())
	}
	return nc, nil
}

// legacyHeartbeat encodes the heartbeat of hashicorp/raft, which is an AppendEntriesRequest without entries. It
// consists of a byte for the message type, and a MessagePack map of the request's non-zero fields.
func legacyHeartbeat(term uint64, from Member) []byte {
	const appendEntries, protocol = 0, 3
	text := func(b []byte, s string) []byte {
		return append(binary.BigEndian.AppendUint16(append(b, 0xda), uint16(len(s))), s...)
	}
	b := append([]byte{appendEntries, 0x84}, "\xafProtocolVersion"...)
	b = text(append(append(b, protocol), "\xa2ID"...), from.Name)
	b = text(append(b, "\xa4Addr"...), from.Address)
	return binary.BigEndian.AppendUint64(append(b, "\xa4Term\xcf"...), term)
}
