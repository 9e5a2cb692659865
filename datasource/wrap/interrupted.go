package wrap

import (
	"context"
	"regexp"
)

// interrupted is the error of a connection that the driver closed because the caller's context ended. It wraps both the
// driver's error and the context's error.
type interrupted struct{ driverErr, contextErr error }

// brokenConnection matches the messages with which drivers report a closed connection. Matching is by text because the
// commit path hides driver.ErrBadConn (see NotRepeatable).
var brokenConnection = regexp.MustCompile(`(driver: )?bad connection|invalid connection|conn closed`)

func (i interrupted) Error() string {
	return brokenConnection.ReplaceAllLiteralString(i.driverErr.Error(), i.contextErr.Error())
}

func (i interrupted) Unwrap() []error { return []error{i.driverErr, i.contextErr} }

// BlameContext attributes a broken connection to ctx if ctx has ended. For example, the message "invalid connection"
// becomes "context deadline exceeded", and errors.Is matches both errors. In all other cases it returns err unchanged.
func BlameContext(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil || !brokenConnection.MatchString(err.Error()) {
		return err
	}
	return interrupted{err, ctx.Err()}
}
