package testenv

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// partialSuffix is the suffix of a cache directory's name while the directory is being filled.
const partialSuffix = ".partial"

// Cached returns a directory in the user's cache, and calls fill to populate it if it does not exist yet.
//
// The name and content together are the cache key, so the output of fill must depend only on content. fill runs once
// for each key. A second process that needs the same directory in the meantime waits for the first. Callers must not
// write to the returned directory.
func Cached(name string, content []byte, fill func(dir string) error) (dir string, err error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	// %.8x formats the first eight bytes of the hash.
	dir = filepath.Join(cache, "qiao", fmt.Sprintf("%s-%.8x", name, sha256.Sum256(content)))
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return "", err
	}
	lock, err := os.OpenFile(dir+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return "", err
	}
	defer lock.Close() // also releases the lock
	if err := lockFile(lock); err != nil {
		return "", fmt.Errorf("lock %s: %w", lock.Name(), err)
	}

	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}

	// Discard any partial result that a killed process has left behind.
	partialDir := dir + partialSuffix
	if err := os.RemoveAll(partialDir); err != nil {
		return "", err
	}
	if err := os.Mkdir(partialDir, 0o700); err != nil {
		return "", err
	}
	if err := fill(partialDir); err != nil {
		return "", errors.Join(err, os.RemoveAll(partialDir))
	}
	return dir, os.Rename(partialDir, dir)
}
