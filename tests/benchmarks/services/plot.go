package main

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

// This file draws ratios.svg. The plot has one line per entry in plotLines, and one dot per service
// that shows how lockfs compares with it. The scale is logarithmic; above 1, lockfs is better.

// plotLine describes one line of the plot. The line shows the first row of the results table that
// has the given workload and number of clients.
type plotLine struct {
	workload string
	clients  int
	title    string
}

var plotLines = []plotLine{
	{"W6", 1, "new lock, 1 client"},
	{"W6", 64, "new locks, 64 clients"},
	{"W9", 1, "lock per key, 1 client"},
	{"W9", 64, "lock per key, 64 clients"},
	{"W8", 2, "one lock passed between 2 hosts"},
	{"W3", 16, "one lock shared by 16 clients"},
	{"W4", 64, "acquire and hold many locks"},
	{"W5", 4, "first lock after the leader is killed"},
	{"sure", 1, "linearizable read, 1 client"},
	{"sure", 64, "linearizable reads, 64 clients"},
	{"W1", 1, "cached lock, 1 client"},
	{"W2", 64, "cached locks, 64 clients"},
	{"W7", 64, "local reads, 64 clients"},
}

func (l plotLine) row() row {
	return rows[slices.IndexFunc(rows, func(w row) bool { return w.workload == l.workload && w.clients == l.clients })]
}

const (
	plotLeft   = 250.0
	plotWidth  = 620.0
	plotRight  = 150.0
	lineHeight = 28.0
	plotTop    = 40.0
)

// colours is the Okabe-Ito palette, which people with color blindness can distinguish.
var colours = []string{"#0072b2", "#56b4e9", "#009e73", "#e69f00", "#d55e00", "#cc79a7", "#f0e442", "#999999", "#000000"}

type dot struct {
	service int
	ratio   float64
}

// dots returns the plot's dots for one row of the results table. Each dot shows how many times
// better lockfs is than one other service. Baselines that run within a single kernel, without a
// network, get no dot.
func (r *results) dots(w row) (dots []dot) {
	us, ok := 0.0, false
	for _, s := range r.Services {
		if s.Kind == ownService {
			us, ok = r.figure(w, s)
		}
	}
	if !ok {
		return nil
	}
	for i, s := range r.Services {
		if v, ok := r.figure(w, s); ok && s.Kind != ownService && s.Kind != local && us > 0 && v > 0 {
			dots = append(dots, dot{i, w.ratio(us, v)})
		}
	}
	return dots
}

// plot renders the performance of lockfs relative to the other services as an SVG image.
func (r *results) plot() string {
	low, high := -1, 1 // powers of ten
	var shown []plotLine
	for _, w := range plotLines {
		dots := r.dots(w.row())
		if len(dots) == 0 {
			continue
		}
		shown = append(shown, w)
		for _, d := range dots {
			low, high = min(low, int(math.Floor(math.Log10(d.ratio)))), max(high, int(math.Ceil(math.Log10(d.ratio))))
		}
	}

	x := func(ratio float64) float64 {
		return plotLeft + plotWidth*(math.Log10(ratio)-float64(low))/float64(high-low)
	}
	bottom := plotTop + lineHeight*float64(len(shown))

	b := &strings.Builder{}
	fmt.Fprintf(b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %.0f %.0f" font-family="sans-serif" font-size="13">`+"\n",
		plotLeft+plotWidth+plotRight, max(bottom+30, plotTop+22*float64(len(r.Services))))
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	fmt.Fprintf(b, `<text x="%.0f" y="20">Speed of lockfs relative to each service (above 1, lockfs is faster)</text>`+"\n", plotLeft)

	for p := low; p <= high; p++ {
		at, colour := x(math.Pow10(p)), "#dddddd"
		if p == 0 {
			colour = "#000000"
		}
		fmt.Fprintf(b, `<line x1="%.1f" y1="%.0f" x2="%.1f" y2="%.0f" stroke="%s"/><text x="%.1f" y="%.0f" text-anchor="middle">%s</text>`+"\n",
			at, plotTop-8, at, bottom, colour, at, bottom+18, html.EscapeString(fmt.Sprintf("%g", math.Pow10(p))))
	}

	for i, w := range shown {
		y := plotTop + lineHeight*(float64(i)+0.5)
		fmt.Fprintf(b, `<text x="%.0f" y="%.1f" text-anchor="end">%s</text><line x1="%.0f" y1="%.1f" x2="%.0f" y2="%.1f" stroke="#eeeeee"/>`+"\n",
			plotLeft-10, y+4, html.EscapeString(w.title), plotLeft, y, plotLeft+plotWidth, y)
		for _, d := range r.dots(w.row()) {
			fmt.Fprintf(b, `<circle cx="%.1f" cy="%.1f" r="5" fill="%s"><title>%s: %s</title></circle>`+"\n", x(d.ratio), y,
				colours[d.service%len(colours)],
				html.EscapeString(r.Services[d.service].Name), html.EscapeString(formatRatio(d.ratio)))
		}
	}

	y := plotTop
	for i, s := range r.Services {
		if s.Kind == ownService || s.Kind == local {
			continue
		}
		fmt.Fprintf(b, `<circle cx="%.0f" cy="%.1f" r="5" fill="%s"/><text x="%.0f" y="%.1f">%s</text>`+"\n", plotLeft+plotWidth+25, y,
			colours[i%len(colours)],
			plotLeft+plotWidth+36, y+4, html.EscapeString(s.Name))
		y += 22
	}
	b.WriteString("</svg>\n")
	return b.String()
}
