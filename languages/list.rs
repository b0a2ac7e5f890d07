// The folder of each language, in the order of `--lang`. Of several project files, the first language's decides.
languages! { rust, javascript, python, go, c }
