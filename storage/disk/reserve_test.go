package disk

import (
	"bytes"
	"log/slog"
	"math"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
)

// The server's log reports a nearly full disk immediately, and only once.
func TestNearlyFullDiskIsLogged(t *testing.T) {
	var log bytes.Buffer
	dir := t.TempDir()
	r := NewReserve(dir, math.MaxInt64, slog.New(slog.NewTextHandler(&log, nil)))
	ask := func() { r.nextCheck.Store(0); r.Low() }
	ask()
	assert.Contains(t, log.String(), "the disk is nearly full")
	assert.Contains(t, log.String(), dir)
	ask()
	assert.Equal(t, 1, strings.Count(log.String(), "nearly full"), "%s", log.String())
	r.bytes = 1
	ask()
	assert.Equal(t, 1, strings.Count(log.String(), "room again: new transactions"), "%s", log.String())
}

func TestTheDiskIsLookedAtWhenTheClockWasSetBack(t *testing.T) {
	r := NewReserve(t.TempDir(), math.MaxInt64, slog.New(slog.DiscardHandler))
	assert.True(t, r.Low())
	r.bytes = 1
	synctest.Test(t, func(t *testing.T) { // The fake clock starts in the year 2000.
		assert.False(t, r.Low())
	})
}
