package tunnel

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// broker is a fake message broker that loses, duplicates and reorders messages. It broadcasts to all endpoints.
type broker struct {
	mu        sync.Mutex
	random    *rand.Rand
	endpoints []*Endpoint
	down      atomic.Bool
	dials     atomic.Int32
}

func (b *broker) publish(_ uint64, message []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.endpoints {
		for range []int{0, 1, 1, 1, 1, 1, 2, 2, 2, 3}[b.random.IntN(10)] {
			if !b.down.Load() {
				time.AfterFunc(time.Duration(b.random.IntN(50))*time.Millisecond, func() { e.Deliver(message) })
			}
		}
	}
}

// connect creates one dialing and two accepting endpoints, and dials a server that both acceptors offer.
func connect(t *testing.T, seed uint64, serve func(net.Conn)) (*broker, net.Conn) {
	b := &broker{random: rand.New(rand.NewPCG(seed, 0))}
	accept := func(string) Dialer {
		return func(context.Context) (net.Conn, error) {
			b.dials.Add(1)
			client, server := net.Pipe()
			go serve(server)
			return client, nil
		}
	}
	for _, accept := range []func(string) Dialer{nil, accept, accept} {
		b.endpoints = append(b.endpoints, New(t.Context(), b.publish, accept))
	}
	conn, err := b.endpoints[0].Dial("server")
	require.NoError(t, err)
	return b, conn
}

// requireNoStreams advances the simulated time until every stream must have ended, and checks that none is left.
func (b *broker) requireNoStreams(t *testing.T) {
	<-time.After(2 * peerTimeout)
	for _, e := range b.endpoints {
		e.mu.Lock()
		n := len(e.streams)
		e.mu.Unlock()
		require.Zero(t, n)
	}
}

func TestBytesArriveOnceAndInOrder(t *testing.T) {
	sent := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			b, conn := connect(t, seed, func(c net.Conn) { _, _ = io.CopyN(c, c, int64(len(sent))); _ = c.Close() })
			time.AfterFunc(time.Second, func() { b.down.Store(true) })
			time.AfterFunc(3*time.Second, func() { b.down.Store(false) })
			go func() { _, _ = conn.Write(sent) }()
			got, err := io.ReadAll(conn)
			require.NoError(t, err)
			require.True(t, bytes.Equal(sent, got), "seed %d: %d bytes", seed, len(got))
			require.EqualValues(t, 1, b.dials.Load())
			b.requireNoStreams(t)
		})
	}
}

func TestAStalledReaderStopsTheWriterAndAnOutageEndsBoth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, conn := connect(t, 1, func(net.Conn) {})
		time.AfterFunc(peerTimeout, func() { b.down.Store(true) })
		n, err := conn.Write(make([]byte, 4<<20))
		require.ErrorIs(t, err, io.ErrClosedPipe)
		require.LessOrEqual(t, n, (windowSize+2)*maxPayload)
		b.requireNoStreams(t)
	})
}

func TestRandomPacketsStayWithinTheLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(t.Context(), func(uint64, []byte) {}, func(string) Dialer {
			return func(context.Context) (net.Conn, error) { c, _ := net.Pipe(); return c, nil }
		})
		r := rand.New(rand.NewPCG(1, 2))
		for range 30_000 {
			message, err := binary.Append(nil, binary.BigEndian, header{
				Kind: uint8(r.IntN(6)), From: r.Uint64N(3), To: e.Address * r.Uint64N(2), Stream: r.Uint64N(4 * MaxConnections),
				Seq: r.Uint64() >> r.IntN(99), Ack: r.Uint64() >> r.IntN(99),
			})
			require.NoError(t, err)
			e.Deliver(append(message, "payload"...)[:len(message)-1+r.IntN(8)])
		}
		synctest.Wait()
		require.LessOrEqual(t, len(e.streams), MaxConnections)
	})
}

func TestAnEndpointThatStopsEndsItsConnectionsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		var far *Endpoint
		near := New(t.Context(), func(_ uint64, m []byte) { far.Deliver(m) }, nil)
		far = New(ctx, func(_ uint64, m []byte) { near.Deliver(m) }, func(string) Dialer {
			return func(context.Context) (net.Conn, error) { return nil, io.EOF }
		})
		for range 100 {
			_, err := near.Dial("server")
			require.NoError(t, err)
		}
		synctest.Wait()
		stopped := time.Now()
		stop()
		far.Wait()
		near.Wait()
		require.Zero(t, time.Since(stopped))
	})
}
