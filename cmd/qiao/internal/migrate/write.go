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
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	changes, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%w: git status: %w %s", ErrNotCommitted, err, bytes.TrimSpace(stderr.Bytes()))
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
	var tempFiles, written []string
	defer func() {
		for _, tempFile := range tempFiles {
			_ = os.Remove(tempFile) // fails harmlessly if the temporary file was renamed
		}
		if err != nil {
			err = errors.Join(err, p.restore(len(written)))
		}
	}()
	for _, f := range p.Files {
		tempFile, err := f.writeTempFile(p.Dir)
		if err != nil {
			return fmt.Errorf("nothing is changed: %w", err)
		}
		tempFiles = append(tempFiles, tempFile)
	}
	for i, f := range p.Files {
		if err := os.Rename(tempFiles[i], filepath.Join(p.Dir, f.Name)); err != nil {
			return fmt.Errorf("the files are as they were: %w", err)
		}
		written = append(written, f.Name)
	}
	return nil
}

// writeTempFile writes the new content to a temporary file in the target's directory, and returns that file's name.
func (f File) writeTempFile(dir string) (name string, err error) {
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
	temp, err := os.CreateTemp(filepath.Dir(target), ".qiao-migrate-*")
	if err != nil {
		return "", err
	}
	_, err = temp.Write(f.New)
	err = errors.Join(err, temp.Chmod(mode), temp.Close())
	if err != nil {
		_ = os.Remove(temp.Name())
		return "", err
	}
	return temp.Name(), nil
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
