package gateway

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/frame"
	"github.com/qiao-tx/qiao/server/coordinator"
)

func TestCloseLeavesABlockedHandlerBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pipes := newHandoff()
		w := newWorldOn(t, pipes, nil)
		w.coordinator.handle = func(coordinator.Caller, protocol.Message, map[string]string, coordinator.Replier) bool {
			<-t.Context().Done()
			return true
		}
		ours, theirs := net.Pipe()
		pipes.give(theirs)
		c := &client{ours, t}
		c.registerTM("2.5.0")
		c.send(frame.Request, 10, &protocol.GlobalBegin{Name: "order"}, nil)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		require.ErrorIs(t, w.Close(ctx), context.DeadlineExceeded)
		require.Equal(t, time.Second+closeGrace, time.Since(began))
	})
}
