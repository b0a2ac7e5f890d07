//! Finds the modules of a Python program.

use crate::sources::{Folder, Sources, regex};

/// Python files that a server does not import.
const PYTHON_UNUSED: &str = r"(^|/)(tests?|tests_\w+|e2e|docs?|examples?|scripts|venv|env|site-packages)/|(^|/)(test_\w*|\w*_test|tests|conftest|setup|noxfile|fabfile|gunicorn[\w.]*)\.py$";

/// Returns the module with which a command starts, or "" if it names none. Other entries give `None`.
pub(super) fn command_module(entry: &str) -> Option<String> {
    let words: Vec<_> = entry.split_whitespace().filter(|word| !matches!(*word, "-u" | "-B")).collect();
    let module = match words.as_slice() {
        ["uvicorn", rest @ ..] | ["python" | "python3", "-m", "uvicorn", rest @ ..] if !rest.is_empty() => {
            rest.iter().find_map(|word| Some(word.split_once(':')?.0)).unwrap_or_default()
        }
        ["python" | "python3", "-m", module, ..] => module,
        ["python" | "python3", script, ..] => script.trim_start_matches("./").strip_suffix(".py").unwrap_or_default(),
        _ => return None,
    };
    Some(module.to_owned())
}

/// Tools and tests are no workloads, and uvicorn needs a framework for ASGI.
pub(super) fn of_command(folder: Folder<'_>, entry: &str) -> Option<Sources> {
    let is_tool =
        |module: &String| regex(r"^(conftest|fabfile|manage|noxfile|setup|tests?([._].*)?)$").is_match(module);
    // Unlike a module, a script is not searched for.
    let script = entry.split(' ').find(|word| !word.starts_with('-') && !word.starts_with("python"));
    if script.is_some_and(|it| it.ends_with(".py") && folder.text(it).is_none()) {
        return None;
    }
    let sources = of(folder, &command_module(entry).filter(|module| !is_tool(module))?)?;
    let asgi = regex(r"(?m)^(from|import) (fastapi|starlette|litestar|quart)\b");
    let is_served = !entry.starts_with("uvicorn ") || sources.files.iter().any(|(_, text)| asgi.is_match(text));
    is_served.then_some(sources)
}

/// Takes all modules, because frameworks import them by computed names.
pub(super) fn of(folder: Folder<'_>, entry: &str) -> Option<Sources> {
    let unused = regex(PYTHON_UNUSED);
    let module = entry.split(':').next()?.replace('.', "/");
    let places = [format!("{module}.py"), format!("{module}/__init__.py"), format!("{module}/__main__.py")];
    // The build also searches one folder down, such as in `src`.
    let is_below = |path: &&String| path.split_once('/').is_some_and(|(_, rest)| places.iter().any(|it| it == rest));
    let main = places.iter().find(|path| folder.paths.contains(path)).or_else(|| folder.paths.iter().find(is_below))?;
    let others = folder.paths.iter().filter(|path| path.ends_with(".py") && *path != main && !unused.is_match(path));
    let files = [main].into_iter().chain(others).filter_map(|path| Some((path.clone(), folder.text(path)?)));
    Some(Sources { files: files.collect() })
}

/// Checks for the variable of a Python loop over a folder. The loop's own line is judged instead.
pub(super) fn is_listed(sources: &Sources, place: &str, name: &str) -> bool {
    let nearest_binding = || {
        let (file, number) = place.rsplit_once(':')?;
        let (_, text) = sources.files.iter().find(|(path, _)| path == file)?;
        let signs = [format!("for {name} in "), format!("{name} = "), "def ".to_owned()];
        let lines = text.lines().take(number.parse().ok()?);
        lines.filter(|line| signs.iter().any(|it| line.contains(it))).last().filter(|it| it.contains(&signs[0]))
    };
    nearest_binding().is_some_and(|line| line.contains("glob(") || line.contains(".iterdir("))
}
