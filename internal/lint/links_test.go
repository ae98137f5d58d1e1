package lint

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// relativeLink captures the file and the anchor of a link. Either may be empty.
	relativeLink = regexp.MustCompile(`\]\(([^)#:\s]*)(?:#([^)]*))?\)`)
	// codeBlock is removed first. In Go, a call of a generic function looks like a link, and in a
	// shell, a comment looks like a heading.
	codeBlock   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	codeSpan    = regexp.MustCompile("`[^`\n]*`")
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
)

// page is a Markdown file.
type page struct {
	anchors []string
	links   []pageLink
}

type pageLink struct {
	file   string // relative to the root
	anchor string
}

// TestLinks checks that relative links in Markdown files point to existing files and headings.
func TestLinks(t *testing.T) {
	t.Parallel()
	pages := readPages(t)
	for name, p := range pages {
		for _, link := range p.links {
			target, isPage := pages[link.file]
			switch {
			case !exists(link.file):
				t.Errorf("%s links to %s, which does not exist", name, link.file)
			case isPage && link.anchor != "" && !slices.Contains(target.anchors, link.anchor):
				t.Errorf("%s links to %s#%s, which is not a heading", name, link.file, link.anchor)
			}
		}
	}
}

// TestIndex checks that each page is at most two clicks from docs/README.md: it is listed there, or in
// the README.md of a directory that contains it.
func TestIndex(t *testing.T) {
	t.Parallel()
	const mainIndex = "docs/README.md"
	pages := readPages(t)
	for name := range pages {
		if !strings.HasPrefix(name, "docs/") || name == mainIndex {
			continue
		}
		listed := pages[mainIndex].links
		if path.Base(name) != "README.md" {
			for dir := path.Dir(name); dir != "docs"; dir = path.Dir(dir) {
				listed = slices.Concat(listed, pages[dir+"/README.md"].links)
			}
		}
		if !slices.ContainsFunc(listed, func(link pageLink) bool { return link.file == name }) {
			t.Errorf("%s is not listed in its section's README.md, or in %s", name, mainIndex)
		}
	}
}

func readPages(t *testing.T) map[string]page {
	t.Helper()
	pages := make(map[string]page)
	err := walk(func(name string, text []byte) error {
		if path.Ext(name) == ".md" {
			pages[name] = parsePage(name, string(text))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

func parsePage(name, text string) (p page) {
	text = codeBlock.ReplaceAllString(text, "")
	seen := make(map[string]int)
	for _, match := range heading.FindAllStringSubmatch(text, -1) {
		// These are GitHub's rules, which number a repeated heading.
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(match[1]), ""), " ", "-")
		repeats := seen[anchor]
		seen[anchor]++
		if repeats > 0 {
			anchor = fmt.Sprint(anchor, "-", repeats)
		}
		p.anchors = append(p.anchors, anchor)
	}
	for _, match := range relativeLink.FindAllStringSubmatch(codeSpan.ReplaceAllString(text, ""), -1) {
		link := pageLink{file: name, anchor: match[2]}
		if match[1] != "" {
			link.file = path.Join(path.Dir(name), match[1])
		}
		p.links = append(p.links, link)
	}
	return p
}

func TestParsePage(t *testing.T) {
	t.Parallel()
	const text = "# With `--join`, again\n## A\n## A\n```sh\n# B [c](d)\n```\n[e](../f.md#g) [h](#a) [i](https://j) `k[l](m)`"
	p := parsePage("docs/start/x.md", text)
	if want := []string{"with---join-again", "a", "a-1"}; !slices.Equal(p.anchors, want) {
		t.Errorf("got the anchors %q, want %q", p.anchors, want)
	}
	if want := []pageLink{{"docs/f.md", "g"}, {"docs/start/x.md", "a"}}; !slices.Equal(p.links, want) {
		t.Errorf("got the links %q, want %q", p.links, want)
	}
}
