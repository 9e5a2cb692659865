package disk

import (
	"os"
	"slices"
	"strings"
)

// systemFiles lists the names, in lower case, of files that file systems and file managers create on their own.
var systemFiles = []string{
	"lost+found", ".snapshot", ".snapshots", ".zfs", ".directory", "@eadir",
	".ds_store", ".localized", ".fseventsd", ".spotlight-v100", ".temporaryitems", ".trashes", "icon\r",
	"thumbs.db", "desktop.ini", "$recycle.bin", "system volume information",
}

// systemPrefixes lists the name prefixes of macOS's attribute files, of deleted files that are still open, and of trash
// directories.
var systemPrefixes = []string{"._", ".nfs", ".fuse_hidden", ".trash-"}

// ReadDir is like os.ReadDir, but omits files that the system creates on its own, such as .DS_Store and lost+found.
func ReadDir(path string) ([]os.DirEntry, error) {
	entries, err := os.ReadDir(path)
	return slices.DeleteFunc(entries, isSystemFile), err
}

func isSystemFile(e os.DirEntry) bool {
	name := strings.ToLower(e.Name())
	if slices.Contains(systemFiles, name) {
		return true
	}
	return slices.ContainsFunc(systemPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}
