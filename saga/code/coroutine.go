package code

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// coroutine runs a saga's function, or one branch of a Group in that function. It is a goroutine that runs only while
// the run's main loop and all other coroutines of the saga are blocked. A replay therefore executes everything in the
// same order, even if branches share variables.
type coroutine struct {
	run *run
	// path is the prefix of the paths of this coroutine's commands. For example, it is "2.1" for the first branch of a
	// group that is the function's second action. It is empty for the saga's function itself.
	path string
	// actionCount counts the commands and groups that the coroutine has created.
	actionCount int
	// resume wakes the coroutine. The value true makes it continue, and false makes it unwind.
	resume chan bool
	// groups lists the groups that this coroutine has created.
	groups []*Group
	// group is the Group of which this coroutine is a branch, or nil.
	group *Group
	ended bool
	err   error
}

// unwound is the panic value that terminates a coroutine early.
type unwound struct{}

// spawn creates a coroutine for f and adds it to the ready queue. group is the Group that it belongs to, or nil.
func (r *run) spawn(group *Group, path string, f func(c *Context) error) *coroutine {
	s := &coroutine{run: r, group: group, path: path, resume: make(chan bool)}
	r.coroutines = append(r.coroutines, s)
	r.ready = append(r.ready, s)
	go func() {
		// The deferred calls run in reverse order: handle a panic, wait for the branches, and return control to the
		// run.
		defer func() {
			s.ended = true
			r.yielded <- struct{}{}
		}()
		defer s.join()
		returned := false // stays false after a panic or runtime.Goexit
		defer func() {
			v := recover()
			if !returned && v != any(unwound{}) {
				s.err = r.panicToError(v)
			}
		}()
		if !<-s.resume {
			panic(unwound{})
		}
		s.err = f(&Context{s})
		returned = true
	}()
	return s
}

// join waits for the branches that the coroutine's function has started but not waited for, even if the function has
// panicked. Otherwise the steps of those branches could be undone while they are still running.
func (s *coroutine) join() {
	defer func() { _ = recover() }() // g.wait panics with unwound if the run is stopping
	for _, g := range s.groups {
		if len(g.branches) > g.joined {
			s.err = errors.Join(s.err, g.wait(g.joined))
		}
	}
}

// panicToError logs a panic of the saga's function and converts it to an error. v is nil after runtime.Goexit.
func (r *run) panicToError(v any) error {
	if v == nil {
		v = "runtime.Goexit"
	}
	r.Logger.Error("saga: code panicked", "saga", r.inst.ID, "business_key", r.inst.BusinessKey,
		"panic", v, "stack", string(debug.Stack()))
	return fmt.Errorf("%s panicked: %v", r.program.Name, v)
}

// runReady runs the ready coroutines one at a time, until every coroutine has ended or is waiting.
func (r *run) runReady() {
	for len(r.ready) > 0 {
		s := r.ready[0]
		r.ready = r.ready[1:]
		r.switchTo(s, true /* proceed */)
		g := s.group
		if !s.ended || g == nil {
			continue
		}
		// A branch has ended. If it was the last one, resume the coroutine that waits for the group.
		g.running--
		if g.running == 0 && g.parentWaiting {
			g.parentWaiting = false
			r.ready = append(r.ready, g.parent)
		}
	}
}

// switchTo transfers control to s, and returns when s yields or ends. If proceed is false, s unwinds.
func (r *run) switchTo(s *coroutine, proceed bool) {
	r.current.Store(s)
	s.resume <- proceed
	<-r.yielded
	r.current.Store(nil)
}

// park yields until the coroutine is ready again.
func (s *coroutine) park() {
	s.run.yielded <- struct{}{}
	if !<-s.resume {
		panic(unwound{})
	}
}

// unwind terminates all coroutines that have not ended, by making them panic with unwound. Their deferred functions
// run.
func (r *run) unwind() {
	r.unwinding = true
	r.ready = nil
	for i := 0; i < len(r.coroutines); i++ {
		if s := r.coroutines[i]; !s.ended {
			r.switchTo(s, false /* proceed */)
		}
	}
}

// checkCurrent panics unless s is the running coroutine and may continue.
func (s *coroutine) checkCurrent() {
	if s.run.current.Load() != s {
		panic("saga: a Context was used outside its function: in a step, in a goroutine, or in another branch of a group; a branch has a Context of its own")
	}
	if s.run.unwinding {
		panic(unwound{})
	}
}

// nextPath returns the path for the coroutine's next command or group. For example, the third command of the branch "2.1"
// has the path "2.1.3".
func (s *coroutine) nextPath() string {
	s.actionCount++
	if s.path == "" {
		return fmt.Sprint(s.actionCount)
	}
	return fmt.Sprintf("%s.%d", s.path, s.actionCount)
}

// Group runs parts of a saga at the same time.
type Group struct {
	parent   *coroutine
	path     string
	branches []*coroutine
	// running counts the branches that have not ended. parentWaiting is true while parent is parked in Wait.
	running       int
	parentWaiting bool
	// joined is the number of branches that had been started at the last Wait. The function has already received their
	// errors, so join does not report them again.
	joined int
}

// Group returns a new Group. The branches' functions take turns, so they may share variables. Only their steps, timers,
// waits and nested sagas run concurrently.
func (c *Context) Group() *Group {
	c.co.checkCurrent()
	g := &Group{parent: c.co, path: c.co.nextPath()}
	c.co.groups = append(c.co.groups, g)
	return g
}

// Go adds a branch that runs f with its own Context. The branch starts when the calling function next waits, for
// example in Wait or in a step.
func (g *Group) Go(f func(c *Context) error) {
	g.parent.checkCurrent()
	path := fmt.Sprintf("%s.%d", g.path, len(g.branches)+1)
	g.running++
	g.branches = append(g.branches, g.parent.run.spawn(g, path, f))
}

// Wait waits for all branches, and returns their errors, joined in the order of the calls to Go. If the function
// returns without calling Wait, the engine waits for the branches then.
func (g *Group) Wait() error { return g.wait(0) }

// wait waits for all branches, and returns the joined errors of g.branches[from:].
func (g *Group) wait(from int) error {
	g.parent.checkCurrent()
	if g.running > 0 {
		g.parentWaiting = true
		g.parent.park()
	}
	g.joined = len(g.branches)
	var all error
	for _, s := range g.branches[from:] {
		all = errors.Join(all, s.err)
	}
	return all
}
