package errdoc_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/errdoc"
)

var table = errdoc.Table{{Sentinel: fs.ErrClosed, Entry: errdoc.Unavailable}, {Sentinel: io.EOF, Entry: errdoc.TimedOut}}

func TestOnlyTheOutermostPointerRemains(t *testing.T) {
	inner := table.Wrap(fmt.Errorf("read: %w", io.EOF))
	require.EqualError(t, inner, "read: EOF (see docs/errors.md#tmerrtimedout)")
	assert.EqualError(t, table.Wrap(fmt.Errorf("%w; try again", inner)), "read: EOF; try again (see docs/errors.md#tmerrtimedout)")

	joined := table.Wrap(errors.Join(inner, fs.ErrClosed))
	assert.EqualError(t, joined, "read: EOF\nfile already closed (see docs/errors.md#tmerrunavailable)")
	assert.Equal(t, "read: EOF\nfile already closed", errdoc.Strip(joined.Error()))
}

func TestAWrappedErrorMatchesAsBefore(t *testing.T) {
	cause := &fs.PathError{Op: "read", Path: "a", Err: io.EOF}
	for _, err := range []error{cause, errors.Join(cause, fs.ErrExist)} {
		wrapped := table.Wrap(err)
		assert.ErrorIs(t, wrapped, err)
		assert.ErrorIs(t, wrapped, io.EOF)
		assert.NotErrorIs(t, wrapped, fs.ErrClosed)
		found, _ := errors.AsType[*fs.PathError](wrapped)
		assert.Same(t, cause, found)
		assert.Equal(t, errors.Unwrap(err), errors.Unwrap(wrapped))
		assert.Same(t, err, errdoc.Bare(table.Wrap(wrapped)))
	}
	parts := table.Wrap(errors.Join(cause, fs.ErrExist)).(interface{ Unwrap() []error }).Unwrap()
	assert.Equal(t, []error{cause, fs.ErrExist}, parts)
}

func TestSentinelsAndOtherErrorsAreNotWrapped(t *testing.T) {
	assert.Same(t, io.EOF, table.Wrap(io.EOF))
	assert.Same(t, fs.ErrExist, table.Wrap(fs.ErrExist))
	assert.Zero(t, testing.AllocsPerRun(10, func() { require.NoError(t, table.Wrap(nil)) }))
}
