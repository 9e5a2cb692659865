package remote_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/testing/exacttest"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc/remote"
)

// octets is a gRPC codec that passes messages through as raw bytes.
type octets struct{}

func (octets) Name() string                  { return "proto" }
func (octets) Marshal(v any) ([]byte, error) { return *v.(*[]byte), nil }
func (octets) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = append([]byte{}, data...)
	return nil
}

// TestValuesArrive checks that all three operations of a participant receive the same bytes.
func TestValuesArrive(t *testing.T) {
	got := make(chan string, 3)
	web := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		got <- string(body)
	}))
	defer web.Close()
	server := grpc.NewServer(grpc.ForceServerCodec(octets{}), grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		var message []byte
		if err := s.RecvMsg(&message); err != nil {
			return err
		}
		got <- string(message)
		return s.SendMsg(&message)
	}))
	address := runGRPCServer(t, server)
	reg := &registry{}
	p, err := remote.Register(t.Context(), reg, remote.Config{Name: "orders"})
	require.NoError(t, err)
	defer p.Close()
	ctx := xid.NewContext(t.Context(), theXID)

	rapid.Check(t, func(t *rapid.T) {
		order, err := json.Marshal(exacttest.Orders().Draw(t, "order"))
		require.NoError(t, err)
		for _, body := range [][]byte{order, rapid.SliceOfN(rapid.Byte(), 1, 300).Draw(t, "bytes")} {
			for _, base := range []string{web.URL + "/", "grpc://" + address + "/shop.Stock/"} {
				_, err := p.Call(ctx, remote.Call{Try: base + "try", Confirm: base + "confirm", Cancel: base + "cancel", Body: body})
				require.NoError(t, err)
				_, err = reg.resource.Commit(ctx, reg.last())
				require.NoError(t, err)
				_, err = reg.resource.Rollback(ctx, reg.last())
				require.NoError(t, err)
				for range 3 {
					require.Equal(t, string(body), <-got)
				}
			}
		}
	})
}
