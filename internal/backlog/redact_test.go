package backlog_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/backlog"
)

func TestErrorsAreLoggedWithoutValues(t *testing.T) {
	var logged strings.Builder
	f := backlog.NewFailureLog(backlog.SagaCompensation, slog.New(slog.NewTextHandler(&logged, nil)))
	f.Failed(t.Context(), "shop", "1", "not undone", "error", errors.New("Error 1062 (23000): Duplicate entry 'Ann' for key 'name'"))
	require.Contains(t, logged.String(), `error="Error 1062 (23000): [redacted] for key 'name'"`)
}
