package coordinator

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// hotRow models one database row and the clients that write it, all with default settings. The models of Seata's
// clients follow its classes ConnectionProxy, SelectForUpdateExecutor and LockRetryController.
type hotRow struct {
	b *bench
	// local is the row's lock in the database, which is granted in the order of arrival.
	local chan struct{}
}

// buyer places one purchase after another. Its random delays keep events from happening at the same instant, so that a
// run is reproducible.
type buyer struct {
	*hotRow
	rng *rand.Rand
	xid string
}

func (u *buyer) spend(d time.Duration) { time.Sleep(d/2 + time.Duration(u.rng.Int64N(int64(d)))) } // in the bubble's time

func (u *buyer) call(from Caller, m protocol.Message, head ext.Head) protocol.Message {
	u.spend(500 * time.Microsecond)
	answered := make(chan protocol.Message, 1)
	u.b.c.Handle(from, m, head, func(m protocol.Message, _ map[string]string) { answered <- m })
	defer u.spend(500 * time.Microsecond)
	return <-answered
}

func (u *buyer) lock() {
	u.spend(time.Millisecond)
	u.local <- struct{}{}
	u.spend(2 * time.Millisecond)
}

func (r *hotRow) unlock() { <-r.local }

func (u *buyer) register(from Caller, data string, e ext.Register) protocol.ExceptionCode {
	m := &protocol.BranchRegister{XID: u.xid, ResourceID: "db", LockKey: "t:1", ApplicationData: data}
	return u.call(from, m, e.Head()).(*protocol.BranchRegisterResult).Exception
}

func (u *buyer) query(from Caller, head ext.Head) bool {
	return u.call(from, &protocol.GlobalLockQuery{XID: u.xid, ResourceID: "db", LockKey: "t:1"}, head).(*protocol.GlobalLockQueryResult).Lockable
}

func retryAsJava(attempt func() bool) bool {
	for range 31 {
		if attempt() {
			return true
		}
		time.Sleep(10 * time.Millisecond) // in the bubble's time
	}
	return false
}

func javaAutocommit(u *buyer) bool {
	return retryAsJava(func() bool {
		u.lock()
		defer u.unlock()
		return u.register(java, "", ext.Register{}) == 0
	})
}

func javaForUpdate(u *buyer) bool {
	return retryAsJava(func() bool {
		u.lock()
		free := u.query(java, nil)
		if !free {
			u.unlock()
		}
		return free
	}) && u.commitAsJava()
}

func javaTransactional(u *buyer) bool {
	u.lock()
	return u.commitAsJava()
}

func (u *buyer) commitAsJava() bool {
	defer u.unlock()
	var code protocol.ExceptionCode
	retryAsJava(func() bool {
		code = u.register(java, holding, ext.Register{})
		return code != protocol.ExceptionLockKeyConflict
	})
	return code == 0
}

func goAutocommit(u *buyer) bool { return u.autocommit(0) }
func goDebit(u *buyer) bool      { return u.autocommit(len("t:1")) }

func (u *buyer) autocommit(shared int) bool {
	for end, queues := time.Now().Add(3*time.Second), u.b.c.sharesStore(); time.Now().Before(end); queues = true {
		if queues && !u.query(ours, ext.Reserve{Holder: u.xid, Wait: ext.MillisOf(time.Until(end)), Shared: shared}.Head()) {
			break
		}
		u.lock()
		code := u.register(ours, "", ext.Register{RequestKey: u.xid, Wait: ext.MillisOf(0), Shared: shared})
		if u.unlock(); code != protocol.ExceptionLockKeyConflict {
			return code == 0
		}
	}
	return false
}

func goTransaction(u *buyer) bool {
	if !u.query(ours, ext.Reserve{Holder: u.xid, Wait: ext.MillisOf(3 * time.Second)}.Head()) {
		return false
	}
	u.lock()
	defer u.unlock()
	return u.register(ours, holding, ext.Register{RequestKey: u.xid, Wait: ext.MillisOf(100 * time.Millisecond)}) == 0
}

// team is a group of buyers that run the same code.
type team struct {
	buyers int
	write  func(*buyer) bool
}

type sales struct{ served, failed int }

func (s sales) failures() float64 { return float64(s.failed) / float64(max(s.served+s.failed, 1)) }

// sell runs the teams concurrently. A tenth of their purchases roll back.
func (r *hotRow) sell(duration time.Duration, teams ...team) []sales {
	r.b.rms.answerWith(func(o *receivedRequest) {
		if _, undoes := o.message.(*protocol.BranchRollback); undoes {
			r.local <- struct{}{}
			time.Sleep(3 * time.Millisecond) // in the bubble's time
			r.unlock()
		}
		o.done()
	})
	var buyers sync.WaitGroup
	var mu sync.Mutex
	all, end := make([]sales, len(teams)), time.Now().Add(duration)
	for i, team := range teams {
		for j := range team.buyers {
			u := &buyer{hotRow: r, rng: rand.New(rand.NewPCG(uint64(i), uint64(j)))}
			buyers.Go(func() {
				for time.Now().Before(end) {
					served := u.order(team.write)
					mu.Lock()
					if served {
						all[i].served++
					} else {
						all[i].failed++
					}
					mu.Unlock()
				}
			})
		}
	}
	buyers.Wait()
	return all
}

func (u *buyer) order(write func(*buyer) bool) bool {
	u.xid = u.call(java, &protocol.GlobalBegin{TimeoutMillis: 60_000}, nil).(*protocol.GlobalBeginResult).XID
	served := write(u)
	decision := rollbackOf(u.xid)
	if served {
		if u.spend(10 * time.Millisecond); u.rng.IntN(10) > 0 {
			decision = commitOf(u.xid)
		}
	}
	u.call(java, decision, nil)
	return served
}
