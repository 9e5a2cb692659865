//go:build linux

package javatc

import (
	"math/rand/v2"
	"time"
)

// arrive moves the fleet in the ways that docs/moving.md describes: first from our coordinator alone to Java's, and
// then to both without an interruption.
func (w *world) arrive() {
	w.drainThenMove("Java", w.ours.Stop, w.java.Restart)
	w.rolling("ours joins Java", w.ours.Restart)
}

// drainThenMove waits until no transaction is open, and then replaces the only running coordinator with the other.
// Every transfer must end with the outcome that the application got.
func (w *world) drainThenMove(to string, end, begin func()) {
	w.run("drain, then move to "+to, func() {
		l := w.startLoad()
		l.awaitCommits(30)
		l.paused.Lock()
		w.awaitDrained()
		end()
		begin()
		l.paused.Unlock()
		l.awaitCommits(30)
		l.check()
		if n := l.count(unknown); n > 0 {
			w.t.Errorf("of %d transfers the application does not know what became of them", n)
		}
	})
}

// rolling starts or stops a coordinator while the fleet is working.
func (w *world) rolling(name string, change func()) {
	w.run("rolling: "+name, func() {
		l := w.startLoad()
		l.awaitCommits(20)
		change()
		l.awaitCommits(40)
		l.check()
	})
}

// everyMove runs the moves for -long. Java's coordinator is stopped at the start and at the end.
func (w *world) everyMove(howLong time.Duration) {
	w.rolling("Java joins ours", w.java.Restart)
	w.rolling("ours leaves", w.ours.Stop)
	w.drainThenMove("ours", w.java.Stop, w.ours.Restart)
	w.moveRepeatedly(howLong)
	w.rolling("Java leaves", w.java.Stop)
}

// moveRepeatedly starts Java's coordinator, and then keeps stopping and restarting either coordinator, with kill -9 as
// often as with SIGTERM.
func (w *world) moveRepeatedly(howLong time.Duration) {
	w.run("to and fro", func() {
		w.java.Restart()
		l := w.startLoad()
		moves := 0
		for began := time.Now(); time.Since(began) < howLong; moves++ {
			end, restart := w.java.Stop, w.java.Restart
			switch rand.IntN(4) {
			case 0:
				end = w.java.Kill
			case 1:
				end, restart = w.ours.Stop, w.ours.Restart
			case 2:
				end, restart = w.ours.Kill, w.ours.Restart
			}
			l.awaitCommits(rand.IntN(100))
			end()
			l.awaitCommits(rand.IntN(100))
			restart()
		}
		w.t.Logf("%d times away", moves)
		l.check()
	})
}
