package client

import (
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

const (
	// maxQueuedTasks is how many phase-two requests may wait for each resource. More are dropped: the coordinator retries
	// unanswered ones.
	maxQueuedTasks = 4096
	// slowAfter is how long a task runs before it counts as slow.
	slowAfter = 2 * time.Second
	// maxSlowBranches bounds the branches of all resources that are remembered as slow.
	maxSlowBranches = 4 * maxQueuedTasks
)

// limits bound the running tasks of one resource.
type limits struct {
	total int
	// prompt bounds the tasks that are not slow. If it is below total, tasks that hang make room for others.
	prompt int
	// slowRetries bounds the retries of branches that have failed slowly, which would else fill all that room for good.
	slowRetries int
}

// limitsOf returns the limits for a Config.OrderConcurrency. The default total stays below PostgreSQL's default of 100
// connections, since each call may hold one.
func limitsOf(concurrency int) limits {
	if concurrency == 0 {
		return limits{total: 64, prompt: 16, slowRetries: 16}
	}
	return limits{total: concurrency, prompt: concurrency, slowRetries: (concurrency + 1) / 2}
}

// task is a phase-two request and the connection to respond on. The coordinator retries a slow request; the retry
// replaces the original in its task, so that a branch has only one call at a time.
type task struct {
	key     taskKey
	conn    *rpc.Conn
	request rpc.Request
	// number orders the tasks of a queue by their arrival.
	number uint64
	// slowRetry: the branch's previous task was slow, and failed.
	slowRetry bool
	// prompt: the task is running, and counts towards limits.prompt.
	prompt bool
	// parked: the task has started, and counts towards no limit.
	parked bool
}

type taskKey struct {
	kind   protocol.TypeCode
	xid    string
	branch int64
}

// taskQueue decides which tasks of one resource run. They start in the order of their arrival, as far as the limits allow.
type taskQueue struct {
	resource string
	limits   limits
	// running counts what limits bounds.
	running limits
	parked  int
	// waiting and slowRetries are the tasks that have not started.
	waiting, slowRetries []*task
	arrived              uint64
	// accepted has the queued and running tasks that concern a branch.
	accepted map[taskKey]*task
	// full: tasks have been dropped since the queue was last short.
	full bool
}

func (q *taskQueue) length() int { return len(q.waiting) + len(q.slowRetries) }

func (q *taskQueue) idle() bool { return q.running.total == 0 && q.parked == 0 && q.length() == 0 }

// add queues a task unless the queue is full. Slow retries may fill only half of it.
func (q *taskQueue) add(t *task) bool {
	if q.length() >= maxQueuedTasks || t.slowRetry && len(q.slowRetries) >= maxQueuedTasks/2 {
		return false
	}
	q.arrived++
	t.number = q.arrived
	if t.slowRetry {
		q.slowRetries = append(q.slowRetries, t)
	} else {
		q.waiting = append(q.waiting, t)
	}
	if t.key != (taskKey{}) {
		q.accepted[t.key] = t
	}
	return true
}

// start returns the next task that may run, and counts it as running; or nil.
func (q *taskQueue) start() *task {
	from := q.nextList()
	if from == nil {
		return nil
	}
	t := (*from)[0]
	(*from)[0] = nil
	if len(*from) == 1 {
		*from = (*from)[:0] // which keeps its place for the next task
	} else {
		*from = (*from)[1:]
	}
	q.full = q.full && q.length() > maxQueuedTasks/4
	q.running.total++
	if t.slowRetry {
		q.running.slowRetries++
	} else {
		t.prompt = true
		q.running.prompt++
	}
	return t
}

func (q *taskQueue) nextList() *[]*task {
	ordinary := len(q.waiting) > 0 && q.running.prompt < q.limits.prompt
	retry := len(q.slowRetries) > 0 && q.running.slowRetries < q.limits.slowRetries
	switch {
	case q.running.total >= q.limits.total:
		return nil
	case retry && (!ordinary || q.slowRetries[0].number < q.waiting[0].number):
		return &q.slowRetries
	case ordinary:
		return &q.waiting
	}
	return nil
}

// demote stops counting a task as prompt.
func (q *taskQueue) demote(t *task) {
	if t.prompt {
		t.prompt = false
		q.running.prompt--
	}
}

// park stops counting a task as running.
func (q *taskQueue) park(t *task) {
	if t.parked {
		return
	}
	q.demote(t)
	q.running.total--
	if t.slowRetry {
		q.running.slowRetries--
	}
	t.parked = true
	q.parked++
}

// finish removes a task that start has returned.
func (q *taskQueue) finish(t *task) {
	q.park(t)
	q.parked--
	delete(q.accepted, t.key)
}

// slowBranches are the branches whose latest task was slow, and failed.
type slowBranches map[taskKey]bool

func (s slowBranches) set(key taskKey, slow bool) {
	delete(s, key)
	if !slow {
		return
	}
	if len(s) >= maxSlowBranches {
		for other := range s { // any: many were finished by other processes
			delete(s, other)
			break
		}
	}
	s[key] = true
}
