package replica

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// knownHeartbeat is a message that hashicorp/raft 1.7.3 decodes as a heartbeat of node b in term 1797908231, with
// protocol 3 and no entries.
const knownHeartbeat = "\x00\x84\xafProtocolVersion\x03\xa2ID\xda\x00\x01b\xa4Addr\xda\x00\x0b127.0.0.1:1\xa4Term\xcf\x00\x00\x00\x00\x6b\x29\xe7\x07"

func TestHeartbeatForEarlierReleases(t *testing.T) {
	require.Equal(t, knownHeartbeat, string(legacyHeartbeat(1797908231, Member{Name: "b", Address: "127.0.0.1:1"})))
}

// dialLegacy sends the handshake that format 1 nodes expect, and fails unless the other node accepts it.
func TestCallOfEarlierReleases(t *testing.T) {
	for answer, works := range map[string]bool{"welcome\n": true, "refused: another list of nodes\n": false, "": false} {
		ours, theirs := net.Pipe()
		s := &Store{config: Config{Logger: slog.New(slog.DiscardHandler), Cluster: &Cluster{
			Name: "shop", Self: "a", ElectionTimeout: time.Minute, Members: []Member{{Name: "a", Address: "h:1"}, {Name: "b", Address: "h:2"}, {Name: "c", Address: "h:3"}},
			Dial: func(context.Context, string, string) (net.Conn, error) { return ours, nil },
		}}}
		go func() {
			line, _ := bufio.NewReader(theirs).ReadString('\n')
			if line == "qiao-raft 1 shop f9ed175c a c\n" {
				_, _ = io.WriteString(theirs, answer)
			} else {
				_, _ = fmt.Fprintln(theirs, line)
			}
			if !works {
				_ = theirs.Close()
			}
		}()
		nc, err := s.dialLegacy(Member{Name: "c", Address: "h:3"})
		if !works {
			require.Error(t, err)
			continue
		}
		require.NoError(t, err)
		require.NoError(t, nc.Close())
	}
}
