package wrap

import (
	"context"
	"regexp"
)

// interrupted is the error of a connection that the driver has given up because the caller's context ended.
type interrupted struct{ err, ended error }

// brokenConnection matches what the drivers say then. It goes by the text, since COMMIT hides driver.ErrBadConn.
var brokenConnection = regexp.MustCompile(`(driver: )?bad connection|invalid connection|conn closed`)

func (i interrupted) Error() string {
	return brokenConnection.ReplaceAllLiteralString(i.err.Error(), i.ended.Error())
}

func (i interrupted) Unwrap() []error { return []error{i.err, i.ended} }

// BlameContext makes the error of a broken connection name and match the error of ctx, if ctx has ended.
func BlameContext(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil || !brokenConnection.MatchString(err.Error()) {
		return err
	}
	return interrupted{err, ctx.Err()}
}
