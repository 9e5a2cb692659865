package main

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
)

// entry is a file of an archive.
type entry struct {
	name    string
	mode    int64
	content []byte
}

// writeArchive writes a platform's archive to dir: a zip file for Windows, and a tar.gz file otherwise. It contains the
// programs, the license, the README, the changelog and the sample configuration.
func (s source) writeArchive(p platform, programs []string, dir string) error {
	variant := p.os + "_" + p.arch
	topDir := strings.TrimSuffix(s.fileName(variant, ""), ".")
	var entries []entry
	var files []string // files[i] is the path from which entries[i] gets its content
	for _, program := range programs {
		files = append(files, program)
		entries = append(entries, entry{path.Join(topDir, filepath.Base(program)), 0o755, nil})
	}
	for _, name := range []string{"LICENSE", "README.md", "CHANGELOG.md", "packaging/qiao.yaml"} {
		files = append(files, filepath.Join(s.dir, name))
		entries = append(entries, entry{path.Join(topDir, path.Base(name)), 0o644, nil})
	}
	for i, file := range files {
		var err error
		entries[i].content, err = os.ReadFile(file)
		if err != nil {
			return err
		}
	}

	extension := ".tar.gz"
	pack := packTarGz
	if p.os == "windows" {
		extension = ".zip"
		pack = packZip
	}
	content, err := pack(entries, s.time)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, s.fileName(variant, extension)), content, 0o644)
}

func packTarGz(entries []entry, modTime time.Time) ([]byte, error) {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	if err := writeTar(z, entries, modTime); err != nil {
		return nil, err
	}
	err := z.Close()
	return b.Bytes(), err
}

func packZip(entries []entry, modTime time.Time) ([]byte, error) {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, e := range entries {
		h := &zip.FileHeader{Name: e.name, Method: zip.Deflate, Modified: modTime}
		h.SetMode(os.FileMode(e.mode))
		w, err := z.CreateHeader(h)
		if err != nil {
			return nil, err
		}
		if _, err := w.Write(e.content); err != nil {
			return nil, err
		}
	}
	err := z.Close()
	return b.Bytes(), err
}
