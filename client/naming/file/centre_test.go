package file_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/centre/centretest"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// disk is a fake server that consists of one file. The file is missing while the server is killed.
type disk struct {
	t    *testing.T
	path string
}

func (d disk) Address() string { return d.path }
func (d disk) Kill()           { require.NoError(d.t, os.Rename(d.path, d.path+".away")) }
func (d disk) Restart()        { require.NoError(d.t, os.Rename(d.path+".away", d.path)) }
func (d disk) Forget()         { require.NoError(d.t, os.Truncate(d.path+".away", 0)) }

func TestCentreConformance(t *testing.T) {
	centretest.System{
		Start: func(t *testing.T) centretest.Server {
			d := disk{t, filepath.Join(t.TempDir(), "seata.properties")}
			require.NoError(t, os.WriteFile(d.path, nil, 0o600))
			return d
		},
		Open: func(t *testing.T, address string) centre.Source { return file.NewCentre(address) },
		Put: func(t *testing.T, s centretest.Server, document string) {
			require.NoError(t, naming.ReplaceFile(s.Address(), []byte(document)))
		},
	}.Run(t)
}

// Watch must not report a file that is still being written, because a part of the settings would be mistaken for all of
// them.
func TestAFileIsNotReadWhileItIsWritten(t *testing.T) {
	t.Parallel()
	f, err := os.Create(filepath.Join(t.TempDir(), "seata.properties"))
	require.NoError(t, err)
	defer f.Close()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var seen []string
		var watching sync.WaitGroup
		watching.Go(func() {
			file.NewCentre(f.Name()).Watch(ctx, func() {
				text, err := os.ReadFile(f.Name())
				assert.NoError(t, err)
				seen = append(seen, string(text))
			})
		})
		synctest.Wait()
		const line, lines = "transport.compressor=gzip\n", 10
		for range lines {
			_, err := f.WriteString(line)
			require.NoError(t, err)
			time.Sleep(400 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		cancel()
		watching.Wait()
		assert.Equal(t, []string{"", strings.Repeat(line, lines)}, seen)
	})
}
