package supported

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Checkout returns a directory with the files of a commit of the repository at root. Callers must not write to it.
//
// The directory is the same in every run. Go's cache keys contain the directory of a package, so the commit is compiled
// only once.
func Checkout(ctx context.Context, root, commit string) (tree string, err error) {
	// A name such as HEAD cannot be the cache key, because it moves.
	hash, err := exec.CommandContext(ctx, "git", "-C", root, "rev-parse", "--verify", commit+"^{commit}").Output()
	if err != nil {
		return "", fmt.Errorf("find commit %s (a shallow clone needs git fetch --unshallow): %w", commit, err)
	}
	hash = bytes.TrimSpace(hash)
	return testenv.Cached("commit", hash, func(dir string) error {
		// Old commits have no .gitattributes, so the user's settings would choose their line endings.
		archive, err := exec.CommandContext(ctx, "git", "-C", root, "-c", "core.autocrlf=false", "archive", string(hash)).Output()
		if err != nil {
			return fmt.Errorf("read commit %s: %w", commit, err)
		}
		extract := exec.CommandContext(ctx, "tar", "-C", dir, "-xf", "-")
		extract.Stdin = bytes.NewReader(archive)
		if out, err := extract.CombinedOutput(); err != nil {
			return fmt.Errorf("extract commit %s: %w\n%s", commit, err, out)
		}
		return nil
	})
}
