package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed web
var web embed.FS

// contentSecurityPolicy is the Content-Security-Policy of the console. It lets the pages contact only this server, and forbids other
// sites to show them in a frame. Browsers that support Trusted Types also reject every assignment of a string as HTML.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// asset is an embedded file with its Content-Type and ETag.
type asset struct {
	content   []byte
	mediaType string
	etag      string
}

// Handler returns a handler that serves the console's page at / and /console, and its assets under /console/.
func Handler() http.Handler {
	files := loadAssets()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/console"), "/")
		if r.URL.Path == "/console/" {
			http.Redirect(w, r, "../console", http.StatusFound) // The page's asset URLs are relative to /console.
			return
		}
		if name == "" {
			name = "index.html"
		}
		f, ok := files[name]
		if !ok {
			http.NotFound(w, r)
			return
		}

		header := w.Header()
		header.Set("Content-Security-Policy", contentSecurityPolicy)
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("X-Frame-Options", "DENY")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("Cache-Control", "no-cache") // Browsers revalidate each time, and get a 304 if the file is unchanged.
		header.Set("ETag", f.etag)
		header.Set("Content-Type", f.mediaType)
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(f.content))
	})
}

// loadAssets returns the embedded files, keyed by their path below web. The files are part of the program, so an error is a
// bug and causes a panic.
func loadAssets() map[string]asset {
	files := map[string]asset{}
	err := fs.WalkDir(web, "web", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return nil
		}
		content, err := web.ReadFile(name)
		if err != nil {
			return err
		}
		sum := sha256.Sum256(content)
		files[strings.TrimPrefix(name, "web/")] = asset{
			content: content, mediaType: mediaType(name), etag: `"` + base64.RawURLEncoding.EncodeToString(sum[:12]) + `"`,
		}
		return nil
	})
	if err != nil {
		panic("the embedded files of the console: " + err.Error())
	}
	return files
}

// mediaType returns the Content-Type for a file name. It does not use the operating system's MIME table, which may map
// scripts to plain text. Browsers would then refuse to run them.
func mediaType(name string) string {
	switch path.Ext(name) {
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	case ".html":
		return "text/html; charset=utf-8"
	}
	return "application/octet-stream"
}
