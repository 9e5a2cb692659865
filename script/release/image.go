package main

import (
	"archive/tar"
	"bytes"
	"encoding/pem"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// imageUser is the user and group of the server in its container. It owns the data directory.
const imageUser = 65532

// writeImage writes the container image as an OCI archive, with an index that lists one image for each Linux platform. An
// image contains only the programs, the public CA certificates, the server's user, and directories for data.
func (s source) writeImage(programs map[platform][]string, dir string) error {
	index := v1.ImageIndex(mutate.IndexMediaType(empty.Index, types.OCIImageIndex))
	for _, p := range platforms {
		if p.os != "linux" || programs[p] == nil {
			continue
		}
		image, err := s.platformImage(p, programs[p])
		if err != nil {
			return err
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{
			Platform: &v1.Platform{OS: p.os, Architecture: p.arch},
		}})
	}
	work, err := os.MkdirTemp("", "qiao-image-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	// The archive's top-level index has a single entry, the multi-platform index. Tools that load one image from an
	// archive require that.
	archive, err := layout.Write(work, empty.Index)
	if err != nil {
		return err
	}
	if err := archive.AppendIndex(index, layout.WithAnnotations(map[string]string{
		"org.opencontainers.image.ref.name": strings.TrimPrefix(s.version, "v"),
		"io.containerd.image.name":          "docker.io/library/qiao:" + strings.TrimPrefix(s.version, "v"),
	})); err != nil {
		return err
	}
	return s.tarDirectory(work, filepath.Join(dir, s.fileName("image", ".tar")))
}

// platformImage returns the image for one platform. It has two layers: the base files, and the programs.
func (s source) platformImage(p platform, programs []string) (v1.Image, error) {
	usr := []entry{{"usr/", 0o755, nil}, {"usr/bin/", 0o755, nil}}
	for _, program := range programs {
		content, err := os.ReadFile(program)
		if err != nil {
			return nil, err
		}
		usr = append(usr, entry{"usr/bin/" + filepath.Base(program), 0o755, content})
	}
	base := []entry{
		{"etc/", 0o755, nil},
		{"etc/passwd", 0o644, []byte("qiao:x:65532:65532::/var/lib/qiao:/sbin/nologin\n")},
		{"etc/group", 0o644, []byte("qiao:x:65532:\n")},
		{"etc/ssl/", 0o755, nil},
		{"etc/ssl/certs/", 0o755, nil},
		{"etc/ssl/certs/ca-certificates.crt", 0o644, caCertificates()},
		{"tmp/", 0o1777, nil},
		{"var/", 0o755, nil},
		{"var/lib/", 0o755, nil},
		{"var/lib/qiao/", 0o700, nil},
	}

	var layers []v1.Layer
	for _, entries := range [][]entry{base, usr} {
		var b bytes.Buffer
		if err := writeTar(&b, entries, s.time); err != nil {
			return nil, err
		}
		layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil },
			tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
		if err != nil {
			return nil, err
		}
		layers = append(layers, layer)
	}

	emptyImage := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err := mutate.AppendLayers(emptyImage, layers...)
	if err != nil {
		return nil, err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS = p.os
	config.Architecture = p.arch
	config.Created = v1.Time{Time: s.time}
	config.History = nil
	// The default data directory is below the working directory, and therefore in the volume. The image does not set it
	// with an environment variable, because that would override the user's configuration file.
	config.Config = v1.Config{
		User: "65532:65532", WorkingDir: "/var/lib/qiao", Env: []string{"PATH=/usr/bin"},
		Entrypoint: []string{"/usr/bin/qiao"}, Cmd: []string{"server"}, StopSignal: "SIGTERM",
		Volumes: map[string]struct{}{"/var/lib/qiao": {}}, ExposedPorts: map[string]struct{}{"8091/tcp": {}},
		Labels: map[string]string{
			"org.opencontainers.image.title": "Qiao", "org.opencontainers.image.version": strings.TrimPrefix(s.version, "v"),
			"org.opencontainers.image.source": "https://" + rootModule, "org.opencontainers.image.licenses": "Apache-2.0",
		},
	}
	return mutate.ConfigFile(image, config)
}

// caCertificates returns the certificates of the public authorities on Mozilla's list, as a PEM file.
func caCertificates() []byte {
	var b bytes.Buffer
	for root := range bundle.Roots() {
		if root.Constraint == nil { // skip constrained roots, as a PEM file cannot express the constraint
			_ = pem.Encode(&b, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}) // writing to a buffer cannot fail
		}
	}
	return b.Bytes()
}

// writeTar writes the entries to w as a tar archive. An entry whose name ends with a slash is a directory.
func writeTar(w io.Writer, entries []entry, modTime time.Time) error {
	t := tar.NewWriter(w)
	for _, e := range entries {
		h := &tar.Header{Name: e.name, Mode: e.mode, Size: int64(len(e.content)), ModTime: modTime, Typeflag: tar.TypeReg, Format: tar.FormatPAX}
		if strings.HasSuffix(e.name, "/") {
			h.Typeflag = tar.TypeDir
		}
		if e.name == "var/lib/qiao/" {
			h.Uid, h.Gid = imageUser, imageUser
		}
		if err := t.WriteHeader(h); err != nil {
			return err
		}
		if _, err := t.Write(e.content); err != nil {
			return err
		}
	}
	return t.Close()
}

// tarDirectory packs the files below dir into the tar archive file, sorted by name.
func (s source) tarDirectory(dir, file string) error {
	var entries []entry
	err := filepath.WalkDir(dir, func(name string, dirEntry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if dirEntry.IsDir() {
			return nil
		}
		content, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(dir, name)
		entries = append(entries, entry{filepath.ToSlash(relative), 0o644, content})
		return err
	})
	if err != nil {
		return err
	}
	var b bytes.Buffer
	if err := writeTar(&b, entries, s.time); err != nil {
		return err
	}
	return os.WriteFile(file, b.Bytes(), 0o644)
}
