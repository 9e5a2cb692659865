package disk

import "os"

// writeZeros fills a file with zeros, up to the given size. It is the fallback for systems that cannot preallocate
// space.
func writeZeros(file *os.File, size int64) error {
	piece := make([]byte, 1<<20)
	for at := int64(0); at < size; at += int64(len(piece)) {
		n := min(size-at, int64(len(piece)))
		if _, err := file.WriteAt(piece[:n], at); err != nil {
			return err
		}
	}
	return nil
}
