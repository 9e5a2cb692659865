package api

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

// fakeDownload is a Download that writes the given number of bytes, and then returns err.
type fakeDownload struct {
	bytes  int
	err    error
	closed *bool
}

func (f fakeDownload) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(make([]byte, f.bytes))
	return int64(n), errors.Join(err, f.err)
}

func (f fakeDownload) Close() error {
	*f.closed = true
	return nil
}

func TestBackup(t *testing.T) {
	closed := false
	f := fakeDownload{bytes: 1 << 20, closed: &closed}
	ready := error(nil)
	w := newWorld(t, func(c *Config) {
		c.Backup = func() (Download, error) { return f, nil }
		c.Ready = func() error { return ready }
	})
	var got bytes.Buffer
	require.NoError(t, w.Backup(t.Context(), &got))
	require.Equal(t, f.bytes, got.Len())
	require.True(t, closed)

	f.err = errors.New("the disk has gone")
	require.ErrorContains(t, w.Backup(t.Context(), io.Discard), "interrupted")

	ready = errors.New("it has not caught up")
	var e *operator.Error
	require.ErrorAs(t, w.Backup(t.Context(), io.Discard), &e)
	require.Equal(t, operator.CodeUnavailable, e.Code)

	status, answer := w.do(http.MethodPost, Prefix+"backup", "", "From: 10.0.0.7:4000")
	require.Equal(t, http.StatusForbidden, status, answer)
}

func TestBackupOfADatabaseIsItsOwn(t *testing.T) {
	var e *operator.Error
	require.ErrorAs(t, newWorld(t).Backup(t.Context(), io.Discard), &e)
	require.Equal(t, operator.CodeRefused, e.Code, fmt.Sprint(e))
	require.Contains(t, e.Remedy, "tools of that database")
}
