//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"time"
)

// minTimelineDuration is the minimum time that a command must take to appear in the summary's timeline.
const minTimelineDuration = 10 * time.Second

// commandStep runs a command as a step, which the summary counts like a test. A long
// command also appears in the timeline, the summary's list of when each command
// began and ended.
func (r *report) commandStep(ctx context.Context, name string, args ...string) {
	r.step(name, func() (string, error) {
		cmd, err := command(ctx, nil, args...)
		if err != nil {
			return "", err
		}
		began := time.Now()
		text, err := cmd.CombinedOutput()
		r.commandEnded(name, began, cmd.ProcessState)
		return string(text), err
	})
}

// phase runs one phase of a run, and adds it to the timeline.
func (r *report) phase(name string, run func()) {
	r.announce("== " + name)
	began := time.Since(r.began)
	run()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timeline = append(r.timeline, fmt.Sprintf("%6.0fs %6.0fs %7s  PHASE: %s", began.Seconds(), time.Since(r.began).Seconds(), "", name))
}

// commandEnded adds a command to the timeline. Its processor time includes its children, such as compilers.
func (r *report) commandEnded(name string, began time.Time, state *os.ProcessState) {
	if state == nil || time.Since(began) < minTimelineDuration {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timeline = append(r.timeline, fmt.Sprintf("%6.0fs %6.0fs %6.0fs  %s",
		began.Sub(r.began).Seconds(), time.Since(r.began).Seconds(), (state.UserTime()+state.SystemTime()).Seconds(), name))
}
