package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/qiao-tx/qiao/internal/bounded"
)

// ErrNotCommitted means that the files are not committed to git, so the migration could not be reverted.
var ErrNotCommitted = errors.New("no commit has the files as they are now")

// CheckCommitted returns an error that wraps ErrNotCommitted unless dir is in a git repository and has no uncommitted
// changes.
func CheckCommitted(ctx context.Context, dir string) error {
	cmd := exec.CommandContext(ctx, "git", "-C", dir, "status", "--porcelain", "--", ".")
	var complaint bytes.Buffer
	cmd.Stderr = &complaint
	changes, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%w: git status: %w %s", ErrNotCommitted, err, bytes.TrimSpace(complaint.Bytes()))
	}
	if first, _, _ := bytes.Cut(changes, []byte("\n")); len(first) > 0 {
		return fmt.Errorf("%w: git status says %q", ErrNotCommitted, first)
	}
	return nil
}

// Write writes either all files of the plan or none. It first writes temporary files, and then renames them into place.
// If a rename fails, it restores the files that it has already replaced. Write fails if a file has changed since it was
// read.
func (p *Plan) Write() (err error) {
	var drafts, written []string
	defer func() {
		for _, draft := range drafts {
			_ = os.Remove(draft) // fails harmlessly if the temporary file was renamed
		}
		if err != nil {
			err = errors.Join(err, p.restore(len(written)))
		}
	}()
	for _, f := range p.Files {
		draft, err := f.draft(p.Dir)
		if err != nil {
			return fmt.Errorf("nothing is changed: %w", err)
		}
		drafts = append(drafts, draft)
	}
	for i, f := range p.Files {
		if err := os.Rename(drafts[i], filepath.Join(p.Dir, f.Name)); err != nil {
			return fmt.Errorf("the files are as they were: %w", err)
		}
		written = append(written, f.Name)
	}
	return nil
}

// draft writes the new content to a temporary file in the target's directory, and returns that file's name.
func (f File) draft(dir string) (name string, err error) {
	target := filepath.Join(dir, f.Name)
	mode := os.FileMode(0o644)
	if f.Old == nil {
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return "", err
		}
	} else {
		info, err := os.Stat(target)
		if err != nil {
			return "", err
		}
		mode = info.Mode().Perm()
		if now, err := bounded.Source.ReadFile(target); err != nil || !bytes.Equal(now, f.Old) {
			return "", errors.Join(fmt.Errorf("%s has changed meanwhile: run this again", target), err)
		}
	}
	draft, err := os.CreateTemp(filepath.Dir(target), ".qiao-migrate-*")
	if err != nil {
		return "", err
	}
	_, err = draft.Write(f.New)
	err = errors.Join(err, draft.Chmod(mode), draft.Close())
	if err != nil {
		_ = os.Remove(draft.Name())
		return "", err
	}
	return draft.Name(), nil
}

// restore undoes the writing of the plan's first n files.
func (p *Plan) restore(n int) (err error) {
	for _, f := range p.Files[:n] {
		target := filepath.Join(p.Dir, f.Name)
		if f.Old == nil {
			err = errors.Join(err, os.Remove(target))
			continue
		}
		err = errors.Join(err, os.WriteFile(target, f.Old, 0o644))
	}
	if err != nil {
		err = fmt.Errorf("and could not be put back: %w", err)
	}
	return err
}
