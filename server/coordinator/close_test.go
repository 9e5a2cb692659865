package coordinator

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol"
)

// A request that arrives while Close waits for decisions in progress is refused. The clients that asked for these
// decisions still get exactly one reply each.
func TestRequestsDuringClose(t *testing.T) {
	inBubble(t, shortTimes, func(t *testing.T, b *bench) {
		x := b.begin(time.Minute)
		b.register(x, protocol.TypeTCC, "pay", "")
		b.store.close()
		rollback := b.ask(java, rollbackOf(x))
		status := b.ask(java, commitOf(x)) // waits behind the rollback
		closed := make(chan struct{})
		go func() { b.c.Close(); close(closed) }()
		synctest.Wait()
		var late []*answer
		for i := range 20 * laneShards { // enough requests to reach every shard
			late = append(late, b.ask(java, commitOf(fmt.Sprintf("10.0.0.1:8091:%d", 1000+i))))
		}
		b.store.open()
		<-closed
		synctest.Wait()
		for _, a := range append(late, rollback, status) {
			assert.Equal(t, 1, a.times())
		}
		for _, a := range late {
			assert.Equal(t, protocol.ResultFailed, a.message().(*protocol.GlobalCommitResult).Code)
		}
	})
}
