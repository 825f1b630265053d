//! The modules of a crate, read from its source files. Tests are left out.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use syn::{Attribute, Item, UseTree};

/// Index of a module in [`Crate::modules`].
pub type ModuleId = usize;

/// Modules of a crate. The first one is the root.
pub struct Crate {
    pub modules: Vec<Module>,
}

/// A module with the names that are visible in it.
pub struct Module {
    pub parent: ModuleId,
    /// The file that contains the module, relative to the repository.
    pub file: String,
    pub children: BTreeMap<String, ModuleId>,
    /// Imported names with their paths.
    pub aliases: BTreeMap<String, Vec<String>>,
    /// Modules that are imported with `*`.
    pub globs: Vec<Vec<String>>,
    /// Types, functions and other items defined here.
    pub defined: Vec<String>,
    pub items: Vec<Item>,
}

/// Access to source files, on disk or in memory.
trait Files {
    /// Returns the text of the file and its name in reports.
    fn read(&self, file: &Path) -> Option<(String, String)>;
}

struct Disk<'a> {
    root: &'a Path,
}

impl Files for Disk<'_> {
    fn read(&self, file: &Path) -> Option<(String, String)> {
        let text = std::fs::read_to_string(file).ok()?;
        let name = file.trim_prefix(self.root);
        Some((text, name.display().to_string()))
    }
}

struct Memory<'a>(&'a [(&'a str, &'a str)]);

impl Files for Memory<'_> {
    fn read(&self, file: &Path) -> Option<(String, String)> {
        let (name, text) = self.0.iter().find(|(name, _)| Path::new(name) == file)?;
        Some(((*text).to_owned(), (*name).to_owned()))
    }
}

impl Crate {
    /// Reads the crate whose root is `file`.
    pub fn read(root: &Path, file: &Path) -> Self {
        Self::from_files(&Disk { root }, file)
    }

    /// Creates a crate from the given files, with `lib.rs` as its root.
    pub fn from_text(files: &[(&str, &str)]) -> Self {
        Self::from_files(&Memory(files), Path::new("lib.rs"))
    }

    fn from_files(files: &dyn Files, root: &Path) -> Self {
        let mut source = Self {
            modules: Vec::new(),
        };
        let folder = root.parent().unwrap_or(Path::new("")).to_owned();
        source.add_file(files, 0, root, folder);
        source
    }

    fn add_file(
        &mut self,
        files: &dyn Files,
        parent: ModuleId,
        file: &Path,
        folder: PathBuf,
    ) -> ModuleId {
        let (text, name) = files
            .read(file)
            .unwrap_or_else(|| panic!("cannot read {}", file.display()));
        let items = syn::parse_file(&text)
            .unwrap_or_else(|error| panic!("{name}: {error}"))
            .items;
        self.add_module(files, parent, name, folder, items)
    }

    /// Adds a module and its submodules. `folder` contains the files of the submodules.
    fn add_module(
        &mut self,
        files: &dyn Files,
        parent: ModuleId,
        file: String,
        folder: PathBuf,
        items: Vec<Item>,
    ) -> ModuleId {
        let id = self.modules.len();
        self.modules.push(Module {
            parent,
            file: file.clone(),
            children: BTreeMap::new(),
            aliases: BTreeMap::new(),
            globs: Vec::new(),
            defined: Vec::new(),
            items: Vec::new(),
        });
        for item in items.into_iter().filter(|item| !is_test(attributes(item))) {
            match item {
                Item::Mod(module) => {
                    let name = module.ident.to_string();
                    let inside = folder.join(&name);
                    let child = if let Some((_, items)) = module.content {
                        self.add_module(files, id, file.clone(), inside, items)
                    } else {
                        let path = source_file(files, &folder, &name, &module.attrs);
                        self.add_file(files, id, &path, inside)
                    };
                    self.modules[id].children.insert(name, child);
                }
                Item::Use(import) => {
                    self.modules[id].add_import(&mut Vec::new(), &import.tree);
                    self.modules[id].items.push(Item::Use(import));
                }
                item => {
                    self.modules[id].defined.extend(defined_name(&item));
                    self.modules[id].items.push(item);
                }
            }
        }
        id
    }
}

impl Module {
    fn add_import(&mut self, prefix: &mut Vec<String>, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => {
                prefix.push(path.ident.to_string());
                self.add_import(prefix, &path.tree);
                prefix.pop();
            }
            UseTree::Name(name) if name.ident == "self" => {
                if let Some(last) = prefix.last() {
                    self.aliases.insert(last.clone(), prefix.clone());
                }
            }
            UseTree::Name(name) => {
                self.add_alias(prefix, name.ident.to_string(), name.ident.to_string())
            }
            UseTree::Rename(rename) => {
                self.add_alias(prefix, rename.ident.to_string(), rename.rename.to_string());
            }
            UseTree::Glob(_) => self.globs.push(prefix.clone()),
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_import(prefix, tree);
                }
            }
        }
    }

    fn add_alias(&mut self, prefix: &[String], name: String, alias: String) {
        let mut path = prefix.to_vec();
        if name != "self" {
            path.push(name);
        }
        self.aliases.insert(alias, path);
    }
}

/// Returns the file of the module `name`, which is declared without a body.
fn source_file(files: &dyn Files, folder: &Path, name: &str, attributes: &[Attribute]) -> PathBuf {
    let explicit = attributes
        .iter()
        .find(|attribute| attribute.path().is_ident("path"));
    if let Some(attribute) = explicit
        && let syn::Meta::NameValue(pair) = &attribute.meta
        && let syn::Expr::Lit(literal) = &pair.value
        && let syn::Lit::Str(path) = &literal.lit
    {
        return folder.join(path.value());
    }
    let flat = folder.join(format!("{name}.rs"));
    if files.read(&flat).is_some() {
        flat
    } else {
        folder.join(name).join("mod.rs")
    }
}

/// Whether the item exists only in tests.
pub fn is_test(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        attribute.path().is_ident("test")
            || matches!(&attribute.meta, syn::Meta::List(list)
                if list.path.is_ident("cfg") && list.tokens.to_string() == "test")
    })
}

fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

fn defined_name(item: &Item) -> Option<String> {
    let name = match item {
        Item::Const(item) => &item.ident,
        Item::Enum(item) => &item.ident,
        Item::Fn(item) => &item.sig.ident,
        Item::Macro(item) => item.ident.as_ref()?,
        Item::Static(item) => &item.ident,
        Item::Struct(item) => &item.ident,
        Item::Trait(item) => &item.ident,
        Item::Type(item) => &item.ident,
        Item::Union(item) => &item.ident,
        _ => return None,
    };
    Some(name.to_string())
}
