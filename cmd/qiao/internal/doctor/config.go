package doctor

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
	"github.com/qiao-tx/qiao/storage/disk"
)

// checkConfiguration loads a server's settings as the server would, and checks the free space in its data directory.
func (d *doctor) checkConfiguration() {
	loaded, err := config.Load(config.Sources{File: d.File, Environ: os.Environ()})
	if err != nil {
		d.problem("configuration", err.Error(), "correct the file; docs/configuration.md explains each setting")
		return
	}
	for _, warning := range loaded.Warnings {
		d.problem("configuration", warning, "correct the file, or the environment")
	}
	if len(loaded.Warnings) == 0 {
		d.pass("configuration", d.File+" is valid")
	}
	reserveMiB := int64(loaded.DiskReserveMiB)
	dir := nearestExisting(loaded.Data)
	freeBytes, err := disk.FreeBytes(dir)
	freeMiB := freeBytes >> 20
	switch {
	case err != nil:
		d.problem("disk", fmt.Sprintf("the data directory %s cannot be examined: %v", loaded.Data, err), "run this command on the server's machine, as the server's user")
	case freeMiB < disk.NearReserve*reserveMiB: // warn early, while a multiple of the reserve is still free
		d.problem("disk", fmt.Sprintf("%d MiB are free at %s; below %d MiB the server refuses new transactions", freeMiB, loaded.Data, reserveMiB), daemon.MakeRoom)
	default:
		d.pass("disk", fmt.Sprintf("%d MiB are free at %s", freeMiB, loaded.Data))
	}
}

// nearestExisting returns dir if it exists, and otherwise its nearest existing ancestor.
func nearestExisting(dir string) string {
	for {
		if _, err := os.Stat(dir); err == nil || filepath.Dir(dir) == dir {
			return dir
		}
		dir = filepath.Dir(dir)
	}
}
