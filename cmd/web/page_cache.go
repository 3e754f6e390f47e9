package web

import (
	"bytes"
	"embed"
	"encoding/json"
	"html/template"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// assets are the files of the status page. Only the page itself is a template.
//
//go:embed page.html page.css page.js elements.js graph.js icon.svg
var assets embed.FS

var pageTemplate = template.Must(template.ParseFS(assets, "page.html"))

const (
	pageTTL  = time.Second // how long the contents of a page are used
	maxPages = 8           // contents that are kept, one for each filter
)

// A pageCache makes the contents of the status page, one at a time, and at most once in pageTime
// for each filter.
type pageCache struct {
	build func(filter string) *Page

	mu     sync.Mutex
	recent []cachedPage // the newest last
}

type cachedPage struct {
	filter  string
	builtAt time.Time
	page    *Page
}

// get returns the contents for a filter, made anew if they are too old. Concurrent requests wait
// for them.
func (c *pageCache) get(filter string) *Page {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent = slices.DeleteFunc(c.recent, func(p cachedPage) bool { return time.Since(p.builtAt) >= pageTTL })
	if i := slices.IndexFunc(c.recent, func(p cachedPage) bool { return p.filter == filter }); i >= 0 {
		return c.recent[i].page
	}
	if len(c.recent) == maxPages {
		c.recent = slices.Delete(c.recent, 0, 1)
	}
	page := c.build(filter)
	c.recent = append(c.recent, cachedPage{filter, time.Now(), page})
	return page
}

// serveHTML answers with the page. It has its contents for readers without JavaScript; with it,
// they come from serveJSON.
func (c *pageCache) serveHTML(w http.ResponseWriter, r *http.Request) {
	c.serve(w, r, "text/html; charset=utf-8", func(b *bytes.Buffer, p *Page) error { return pageTemplate.Execute(b, p) })
}

// serveJSON answers with the contents alone.
func (c *pageCache) serveJSON(w http.ResponseWriter, r *http.Request) {
	c.serve(w, r, "application/json", func(b *bytes.Buffer, p *Page) error { return json.NewEncoder(output.JSONWriter{To: b}).Encode(p) })
}

func (c *pageCache) serve(w http.ResponseWriter, r *http.Request, contentType string, write func(*bytes.Buffer, *Page) error) {
	var b bytes.Buffer
	if err := write(&b, c.get(r.URL.Query().Get("path"))); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", contentType)
	_, _ = w.Write(b.Bytes()) // an error means that the client is gone
}

// serveAsset answers with an embedded file that is not a template.
func serveAsset(name, contentType string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		text, err := assets.ReadFile(name)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", contentType)
		_, _ = w.Write(text) // an error means that the client is gone
	}
}
