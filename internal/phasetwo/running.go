package phasetwo

import "errors"

// ErrSagaRunning is the same error as saga.ErrRunning. A phase-two request that returns it is retried, but does not
// count as a failure.
var ErrSagaRunning = errors.New("the saga is running")
