package client_test

import (
	"context"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

type booking struct{ Number int }

// A hotel's process loses its connection to the coordinator while it books a room. Meanwhile the transaction is rolled
// back, and a second process must cancel the booking without knowing the booking number. Before it books, the first
// process must learn that it is too late to share that number.
func TestANumberThatComesAfterTheCancel(t *testing.T) {
	address := servertest.Start(t)
	r := relay.New(t)
	r.LeadTo(address)
	cancelled := make(chan booking, 8)
	released := make(chan struct{})
	var tx *tm.Tx
	var hotel *tcc.Handle[booking]
	for _, way := range []string{address, r.Address()} {
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{way}, ApplicationID: "hotel", Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
		if tx == nil {
			tx, err = c.TM().Begin(t.Context(), tm.Options{})
			require.NoError(t, err)
		}
		hotel, err = tcc.Register(t.Context(), c.RM(), tcc.Action[booking]{
			Name: "book",
			Try: func(ctx context.Context, _ booking) error {
				r.LeadTo("")
				r.HangUp()
				go func() { _ = tx.Rollback(context.Background()) }()
				assert.Zero(t, <-cancelled)
				r.LeadTo(address)
				return tcc.Share(ctx, booking{7})
			},
			Confirm: func(context.Context, booking) error { return nil },
			Cancel: func(_ context.Context, b booking) error {
				cancelled <- b
				<-released
				return nil
			},
		})
		require.NoError(t, err)
	}
	assert.ErrorIs(t, hotel.Try(xid.NewContext(t.Context(), tx.XID()), booking{}), rm.ErrNotActive)
	close(released)
}
